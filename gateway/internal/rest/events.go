package rest

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	streamsMax = 256
	pageMax    = 1000
	// A stream asks for new messages after a pause that doubles while there
	// are none.
	pollMin, pollMax = 20 * time.Millisecond, 320 * time.Millisecond
	// quietMax keeps proxies from closing a stream without messages.
	quietMax = 15 * time.Second
)

var eventsType = httpio.ContentType{"text/event-stream"}

// stream is the answer to a request for events. The id of an event is the
// position behind it: the next sequence of each partition.
type stream struct {
	request
	next   []api.Uint64
	events []byte // not sent yet
	sentAt time.Time
}

func (r request) events() error {
	defer r.api.streams.Add(-1)
	if r.api.streams.Add(1) > streamsMax {
		return service.Busy("this node serves %d streams of events, which is its limit", streamsMax)
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(r.Caller.Draining(), cancel)()

	s := stream{request: r}
	if err := s.seek(ctx, cmp.Or(r.Header.Get("Last-Event-ID"), r.query.Get("from"), "latest")); err != nil {
		return err
	}
	// The first page comes before the status, because it may be refused.
	s.events = append(s.appendID(nil), '\n')
	if _, err := s.readPage(ctx); err != nil {
		return err
	}
	r.W.Header().Set("Cache-Control", "no-store")
	r.W.Header().Set("X-Accel-Buffering", "no") // for nginx
	if r.Reply(http.StatusOK, eventsType, nil) == nil {
		s.follow(ctx)
	}
	return nil
}

// seek sets the position at which the stream begins.
func (s *stream) seek(ctx context.Context, from string) error {
	t, err := s.Caller.Positions(ctx, s.topic)
	if err != nil {
		return err
	}
	if from == "earliest" || from == "latest" {
		for _, p := range t.Items {
			if from == "earliest" {
				s.next = append(s.next, p.FirstSeq)
			} else {
				s.next = append(s.next, p.LastSeq+1)
			}
		}
		return nil
	}

	parts := strings.Split(from, ",")
	for i, part := range parts {
		n, err := strconv.ParseUint(part, 10, 64)
		if err != nil || len(parts) != len(t.Items) {
			return service.Invalid("from and Last-Event-ID must be earliest, latest, or the id of an event: %d sequences with commas between them", len(t.Items))
		}
		// The stream would be silent until the partition has grown so far.
		if last := t.Items[i].LastSeq; api.Uint64(n) > last+1 {
			return service.Invalid("partition %d ends at sequence %d, before %d: was the topic made anew?", i, last, n)
		}
		s.next = append(s.next, api.Uint64(max(n, 1)))
	}
	return nil
}

// follow sends events until the caller goes, or the topic cannot be read.
func (s *stream) follow(ctx context.Context) {
	for pause := time.Duration(0); s.send() && service.Sleep(ctx, pause); {
		n, err := s.readPage(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			s.events = fmt.Appendf(s.events, "event: failure\ndata: %s\n", s.Encode(errorOf(service.FailureOf(err))))
			s.send()
			return
		case n > 0:
			pause = 0
		default:
			pause = min(max(2*pause, pollMin), pollMax)
		}
	}
}

// readPage appends the events of the next messages, and returns their number.
func (s *stream) readPage(ctx context.Context) (int, error) {
	if err := s.RoomForAnswer(); err != nil {
		return 0, err
	}
	page, err := s.Caller.Tail(ctx, s.topic, admin.TailOptions{From: s.next, Max: s.pageSize()})
	if err != nil {
		return 0, err
	}
	if len(page.Next) != len(s.next) {
		return 0, service.Invalid("the topic was made anew")
	}
	if page.Removed > 0 {
		s.events = fmt.Appendf(s.events, "event: removed\ndata: {\"count\":%d}\n\n", page.Removed)
	}
	// JSON has no line break, so a message cannot end its event.
	for _, record := range page.Items {
		s.next[record.Partition] = record.Sequence + 1
		s.events = fmt.Appendf(s.appendID(s.events), "data: %s\n", s.Encode(record))
	}
	s.next = page.Next
	return len(page.Items), nil
}

// pageSize keeps the ids of a page within about 1 MiB.
func (s *stream) pageSize() int { return min(pageMax, (1<<20)/(20*len(s.next))) }

func (s *stream) appendID(b []byte) []byte {
	b = append(b, "id: "...)
	for i, n := range s.next {
		if i > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendUint(b, uint64(n), 10)
	}
	return append(b, '\n')
}

// send reports whether the caller is still there.
func (s *stream) send() bool {
	events := s.events
	s.events = nil
	if len(events) == 0 {
		if time.Since(s.sentAt) < quietMax {
			return true
		}
		events = []byte(":\n\n")
	}
	s.sentAt = time.Now()
	return s.Send(events) == nil && s.Flush() == nil && s.Sent()
}
