package admin

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// errorsMax bounds the items of /v1/dlq/errors.
const errorsMax = 100

// identifiers are what makes the texts of one error differ. Short numbers stay:
// 404 and 503 are two errors.
var identifiers = regexp.MustCompile(`[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}|[0-9]{4,}`)

// errorOf returns the error that a dead letter is grouped by.
func errorOf(d *inspect.DeadLetter) string {
	return identifiers.ReplaceAllLiteralString(strings.ToValidUTF8(string(d.Envelope.Text), "\uFFFD"), "#")
}

// deadLetterScan is one request's search through the live dead letters of a
// topic, with the bounds of a search for messages.
type deadLetterScan struct {
	filter
	error *string // as errorOf returns it, or nil for all
	page  inspect.Query
}

func readDeadLetterScan(p *params) *deadLetterScan {
	s := &deadLetterScan{filter: readFilter(p)}
	s.page = inspect.Query{Kind: inspect.QueryDeadLetters, States: inspect.DeadLettersLive, Max: scanPage, Values: true}
	s.page.Topic, s.page.From = p.required("topic"), p.sequences("from")
	only, f := partitionList(p.Values)
	p.failure = cmp.Or(p.failure, f)
	if len(only) > 0 { // the others begin behind their ends
		from := slices.Repeat([]uint64{math.MaxUint64}, wire.MaxPartitions)
		for _, part := range only {
			if int(part) < len(from) {
				from[part] = uint64(s.page.FromOf(part))
			}
		}
		s.page.From = from
	}
	if p.Has("error") { // an empty one selects those without a text
		s.error = &p.Values["error"][0]
	}
	return s
}

// run calls take with each match, until that returns false or the effort is
// spent.
func (s *deadLetterScan) run(ctx context.Context, h *handler, take func(*inspect.DeadLetter) (more bool)) (api.Progress, *failure) {
	spent := effort{began: time.Now()}
	var passed uint64
	for {
		a, f := h.query(ctx, s.page, queryTimeout)
		if f != nil {
			return api.Progress{}, f
		}
		more := true
		for i := range a.DeadLetters {
			d := &a.DeadLetters[i]
			if !more {
				a.Next[d.Partition] = min(a.Next[d.Partition], uint64(d.Record.Sequence))
				continue
			}
			passed++
			if s.matches(&d.Record, d.Envelope.Text) && (s.error == nil || *s.error == errorOf(d)) {
				more = take(d)
			}
		}

		// A page without a live dead letter has cost its work, too.
		spent.records += max(scanPage/10, len(a.DeadLetters))
		spent.bytes += a.Bytes
		if !more || a.Done || spent.spent() {
			return progress(passed+remaining(a.Next, a.Until), a.Next, a.Until), nil
		}
		s.page.From = a.Next
	}
}

func (h *handler) deadLetterSearch(w http.ResponseWriter, r *http.Request) {
	p := readParams(r)
	s := readDeadLetterScan(p)
	most, cut := int(p.number("max", 100, 1, scanPage)), int(p.number("cut", wire.MaxValueLen, 0, wire.MaxValueLen))
	if p.failure != nil {
		p.failure.reply(w)
		return
	}

	body := api.DeadLetterSearch{Items: []api.DeadLetterMatch{}}
	var large largeValues
	var f *failure
	held := 0
	body.Progress, f = s.run(r.Context(), h, func(d *inspect.DeadLetter) bool {
		size := len(d.Record.Value)
		d.Record.Value = cutValue(d.Record.Value, cut)
		body.Items = append(body.Items, api.DeadLetterMatch{DeadLetter: deadLetterBody(d, true, &large), Bytes: size})
		held += d.Record.ContentSize() + len(d.Envelope.Text)
		return len(body.Items) < most && held < foundBytesMax
	})
	if f != nil {
		f.reply(w)
		return
	}
	large.reply(w, body)
}

func (h *handler) deadLetterErrors(w http.ResponseWriter, r *http.Request) {
	p := readParams(r)
	s := readDeadLetterScan(p)
	if p.failure != nil {
		p.failure.reply(w)
		return
	}

	body := api.DeadLetterErrors{Items: []api.DeadLetterError{}}
	indexOf := map[string]int{}
	var f *failure
	body.Progress, f = s.run(r.Context(), h, func(d *inspect.DeadLetter) bool {
		text := errorOf(d)
		at, known := indexOf[text]
		if !known && len(indexOf) == errorsMax {
			body.Others++
			return true
		}
		if !known {
			at = len(body.Items)
			indexOf[text] = at
			body.Items = append(body.Items, api.DeadLetterError{Error: text})
		}
		body.Items[at].Count++
		body.Items[at].Last = max(body.Items[at].Last, timeOf(d.Envelope.Time))
		return true
	})
	if f != nil {
		f.reply(w)
		return
	}
	slices.SortStableFunc(body.Items, func(a, b api.DeadLetterError) int { return cmp.Compare(b.Count, a.Count) })
	reply(w, http.StatusOK, body)
}
