package admin

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/jobfilter"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// The limits on the work of one search request. A search reads pages as
// /v1/tail does, and filters them outside the node's event loop.
const (
	scanRecordsMax = 20_000
	scanBytesMax   = 32 << 20
	scanTimeMax    = time.Second
	// scanPage is how many records one query reads.
	scanPage = 1000
	// foundBytesMax ends a search request once its matches take this many
	// bytes. So the request needs little memory beyond its reservation for one
	// page.
	foundBytesMax = 256 << 10
	// seekTimeMax limits the total time for finding a timestamp in all
	// partitions.
	seekTimeMax = 20 * time.Second
)

// effort tracks the time, records and bytes that one search request has used.
type effort struct {
	began   time.Time
	records int
	bytes   int
}

// spent reports whether the request has reached a limit on its work, and should
// respond. The time limit applies only after the first page, so that a search
// always makes progress.
func (e *effort) spent() bool {
	return e.records >= scanRecordsMax || e.bytes >= scanBytesMax || e.records > 0 && time.Since(e.began) >= scanTimeMax
}

// search is one request's search through the partitions of a topic.
type search struct {
	*handler
	filter
	effort
	topic    string
	max, cut int

	next, last []uint64 // by partition
	found      []match  // the oldest matches, at most max of them
	removed    uint64
	since      string // the time at which the search starts, if the request has one
}

type match struct {
	format.Record
	pending inspect.Pending
	id      wire.JobID
	bytes   int // length of the value before it was truncated
}

func (h *handler) search(w http.ResponseWriter, r *http.Request) {
	p := readParams(r)
	s := &search{
		handler: h, filter: readFilter(p), topic: p.required("topic"),
		max: int(p.number("max", 100, 1, scanPage)), cut: int(p.number("cut", wire.MaxValueLen, 0, wire.MaxValueLen)),
	}
	if f := s.begin(r.Context(), p); f != nil {
		f.reply(w)
		return
	}
	before := remaining(s.next, s.last)
	if f := s.scan(r.Context()); f != nil {
		f.reply(w)
		return
	}

	body := api.Search{Items: []api.Match{}, Progress: progress(before, s.next, s.last), Removed: s.removed, Since: s.since}
	var large largeValues
	for i := range s.found {
		m := &s.found[i]
		body.Items = append(body.Items, api.Match{Record: recordBody(m.id, &m.Record, m.pending, &large), Bytes: m.bytes})
	}
	large.reply(w, body)
}

// begin sets the first sequence to search in each partition. That is the latest
// of the positions given by the parameters "from", "back" and "time".
func (s *search) begin(ctx context.Context, p *params) *failure {
	from, back := p.sequences("from"), p.number("back", math.MaxUint64, 0, math.MaxUint64)
	only, f := partitionList(p.Values)
	since, err := parseTime(p.Get("time"), time.Now())
	if p.Get("time") != "" && err != nil {
		p.fail("time must be such as 2026-01-31T12:00:00Z or -15m, not %q", p.Get("time"))
	}
	if f = cmp.Or(p.failure, f); f != nil {
		return f
	}
	t, f := ask(ctx, s.handler, inspect.DescribeTopic{Topic: s.topic})
	if f != nil {
		return f
	}
	if !only.Fit(t.Partitions) {
		return newFailure(wire.CodeUnknownPartition, "the topic has no such partition: they are counted from 0")
	}

	s.last = t.LastSeqs
	for i, last := range s.last {
		next := max(uint64(t.Held[i].FirstSeq), last+1-min(back, last))
		if !only.Has(uint16(i)) {
			next = last + 1
		} else if i < len(from) && from[i] > 0 {
			s.removed += max(from[i], uint64(t.Held[i].FirstSeq)) - from[i]
			next = max(next, from[i])
		}
		s.next = append(s.next, next)
	}
	if p.Get("time") == "" {
		return nil
	}
	s.since = api.FormatTime(since)
	return s.seek(ctx, uint64(max(since.UnixMilli(), 0)))
}

// seek skips the records older than ms (Unix ms) in each partition. It can use
// a binary search, because timestamps never decrease within a partition.
func (s *search) seek(ctx context.Context, ms uint64) *failure {
	ctx, cancel := context.WithTimeout(ctx, seekTimeMax)
	defer cancel()
	for p := range s.next {
		for high := s.last[p] + 1; s.next[p] < high; {
			middle := s.next[p] + (high-s.next[p])/2
			a, f := s.read(ctx, p, middle, 1)
			switch {
			case f != nil:
				return f
			case len(a.Records) == 0 && a.Next[p] > s.last[p]: // retention has removed the rest
				high = middle
			case len(a.Records) == 0:
				return newFailure(wire.CodeBackpressure, "the disk is too slow to find that time: try again")
			case a.Records[0].Timestamp < ms:
				s.next[p] = a.Next[p] // not middle+1: after a gap, the record read is a later one
			default:
				high = middle
			}
		}
	}
	return nil
}

// read reads up to n records of one partition.
func (s *search) read(ctx context.Context, partition int, from uint64, n int) (inspect.Tail, *failure) {
	q := inspect.ReadTail{Topic: s.topic, Max: n, From: slices.Repeat([]uint64{math.MaxUint64}, len(s.next))}
	q.From[partition] = from
	a, f := ask(ctx, s.handler, q)
	if f == nil && len(a.Next) != len(s.next) {
		f = newFailure(wire.CodeUnknownTopic, "the topic was replaced: search again")
	}
	return a, f
}

// scan searches the partitions. It gives each an equal share of the work, so
// that their matches are returned in roughly chronological order.
func (s *search) scan(ctx context.Context) *failure {
	s.began = time.Now()
	var open []int
	for p := range s.next {
		if s.next[p] <= s.last[p] {
			open = append(open, p)
		}
	}
	for _, p := range open {
		end := min(s.last[p]+1, s.next[p]+uint64(max(1, scanRecordsMax/len(open))))
		// The first page has only the size of one response, which is enough if
		// there is no filter.
		for n, more := s.max, true; more && s.next[p] < end; n = scanPage {
			if s.spent() || s.foundBytes() >= foundBytesMax {
				return nil
			}
			a, f := s.read(ctx, p, s.next[p], min(n, int(end-s.next[p])))
			if f != nil {
				return f
			}
			more = s.take(p, &a)
		}
	}
	return nil
}

// take adds the matches in a, a page of partition p, and keeps only the oldest
// s.max matches overall. It reports whether the partition's next page could
// still have a match that belongs in the response.
func (s *search) take(p int, a *inspect.Tail) (more bool) {
	s.records += max(1, len(a.Records))
	s.bytes += a.Bytes
	s.removed += a.Removed
	s.next[p] = a.Next[p]
	for i, r := range a.Records {
		if s.matches(&r, nil) {
			m := match{r, a.Pending[i], a.JobID(i), len(r.Value)}
			m.Value = cutValue(r.Value, s.cut)
			s.found = append(s.found, m)
		}
	}
	slices.SortStableFunc(s.found, func(a, b match) int { return cmp.Compare(a.Timestamp, b.Timestamp) })

	// Matches beyond the limit are dropped. The next request finds them again.
	for len(s.found) > s.max {
		m := s.found[len(s.found)-1]
		s.next[m.id.Partition] = uint64(m.Sequence)
		s.found = slices.Delete(s.found, len(s.found)-1, len(s.found))
	}
	if len(a.Records) == 0 {
		return false
	}
	return len(s.found) < s.max || a.Records[len(a.Records)-1].Timestamp < s.found[s.max-1].Timestamp
}

func (s *search) foundBytes() (n int) {
	for i := range s.found {
		n += s.found[i].ContentSize()
	}
	return n
}

// remaining returns the number of sequences from next[p] to last[p] inclusive,
// summed over all partitions.
func remaining(next, last []uint64) (n uint64) {
	for p := range next {
		n += last[p] + 1 - min(next[p], last[p]+1)
	}
	return n
}

// progress returns how many sequences a request has scanned, and where the next
// request continues. before is how many sequences were left when the request
// began.
func progress(before uint64, next, last []uint64) api.Progress {
	left := remaining(next, last)
	return api.Progress{Next: uint64s(next), Scanned: before - min(before, left), Left: left, Done: left == 0}
}

// filter selects messages. All of its parts must match, and an empty part
// always does.
type filter struct {
	key     string // the whole key
	task    string
	headers []string       // NAME, or NAME=VALUE
	text    jobfilter.Text // anywhere in key, task, headers or value
}

func readFilter(p *params) filter {
	f := filter{key: p.Get("key"), task: p.Get("task"), text: jobfilter.Text(p.Get("text"))}
	for _, h := range p.Values["header"] {
		if h != "" {
			f.headers = append(f.headers, h)
		}
	}
	return f
}

// matches reports whether r passes the filter. The filter's text is also
// searched for in more, such as a dead letter's error.
func (f *filter) matches(r *format.Record, more []byte) bool {
	if f.key != "" && f.key != string(r.Key) || f.task != "" && f.task != string(joboption.Task.In(r.Headers)) {
		return false
	}
	for _, want := range f.headers {
		if !hasHeader(r.Headers, want) {
			return false
		}
	}
	if len(f.text) == 0 || f.text.In(r.Key) || f.text.In(more) || f.text.InRespaced(r.Value) || f.text.In(joboption.Task.In(r.Headers)) {
		return true
	}
	for name, value := range wire.Headers(r.Headers).All {
		if f.text.In(name) || f.text.In(value) {
			return true
		}
	}
	return false
}

// hasHeader reports whether a header matches want, which is NAME or NAME=VALUE.
// A name may itself contain "=", so want is split after each header's name, and
// not at its first "=".
func hasHeader(headers wire.Headers, want string) bool {
	for name, value := range headers.All {
		rest, ok := strings.CutPrefix(want, string(name))
		if ok && (rest == "" || rest[0] == '=' && rest[1:] == string(value)) {
			return true
		}
	}
	return false
}

// cutValue returns value if it has at most n bytes, and otherwise a truncated
// copy. It does not cut within a UTF-8 character, so text stays valid.
func cutValue(value []byte, n int) []byte {
	if len(value) <= n {
		return value
	}
	for back := 1; back < utf8.UTFMax && n > 0 && !utf8.RuneStart(value[n]); back++ {
		n--
	}
	return bytes.Clone(value[:n])
}
