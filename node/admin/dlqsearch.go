package admin

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// errorsMax bounds the items of /v1/dlq/errors.
const errorsMax = 100

// deadLetterScan is one request's search through the live dead letters of a
// topic, with the bounds of a search for messages.
type deadLetterScan struct {
	filter
	error  *string // as errorOf returns it, or nil for all
	source string  // the topic that they claim to be from, or "" for all
	group  *string // that gave them up, "" for the default group, or nil for all
	only   inspect.Partitions
	page   inspect.Query
}

func readDeadLetterScan(p *params) *deadLetterScan {
	s := &deadLetterScan{filter: readFilter(p)}
	s.page = inspect.Query{Kind: inspect.QueryDeadLetters, States: inspect.DeadLettersLive, Max: scanPage, Values: true}
	s.page.Topic, s.page.From = p.required("topic"), p.sequences("from")
	s.page.Named, s.source = p.Get("named") == "true", p.Get("source")
	only, f := partitionList(p.Values)
	s.only = only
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
	if p.Has("group") {
		s.group = &p.Values["group"][0]
	}
	return s
}

func (s *deadLetterScan) selects(d *inspect.DeadLetter) bool {
	if s.source != "" && s.source != d.SourceTopic || s.group != nil && *s.group != shownGroup(string(d.Envelope.GroupName)) {
		return false
	}
	return s.matches(&d.Record, d.Envelope.Text) && (s.error == nil || *s.error == errorOf(d.Envelope.Text))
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
			if s.selects(d) {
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

	found := foundLetters{most: most, cut: cut}
	body := api.DeadLetterSearch{Items: []api.DeadLetterMatch{}}
	var f *failure
	if p.Get("newest") == "true" {
		body.Progress, f = s.runBackward(r.Context(), h, &found)
	} else {
		body.Progress, f = s.run(r.Context(), h, func(d *inspect.DeadLetter) bool {
			found.add(d)
			return len(found.list) < most && !found.isLarge()
		})
	}
	if f != nil {
		f.reply(w)
		return
	}

	c, _ := h.snapshots.getPromptly(r.Context()) // without one, no job is named
	var large largeValues
	for i := range found.list {
		d := &found.list[i]
		item := api.DeadLetterMatch{DeadLetter: deadLetterBody(&d.DeadLetter, true, &large), Bytes: d.bytes}
		if c != nil {
			c.nameJobs(r.Context(), &s.page, d.Job, &item)
		}
		body.Items = append(body.Items, item)
	}
	large.reply(w, body)
}

// nameJobs adds the ids of jobs to a dead letter that q has found. died is
// its inspect.DeadLetter.Job.
func (c *snapshot) nameJobs(ctx context.Context, q *inspect.Query, died wire.JobID, d *api.DeadLetterMatch) {
	source := q.Topic
	if q.Named {
		source = d.SourceTopic
		d.LetterJob = wire.JobID{Tag: c.jobTags[q.Topic], Partition: d.Partition, Sequence: uint64(d.Sequence)}.String()
	}
	t, scope := c.topic(source), scopeOf(ctx)
	if t == nil || scope != nil && !scope.Has(source) {
		return
	}
	if q.Named {
		d.Job = died.String()
	} else if slices.ContainsFunc(t.Items, func(g api.GroupOverview) bool { return g.Group == d.Group && g.Kind != api.KindPartitioned }) {
		d.Job = wire.JobID{Tag: c.jobTags[source], Partition: d.SourcePartition, Sequence: uint64(d.SourceSequence)}.String()
	}
}

// foundLetters are the matches of a search, with their values cut.
type foundLetters struct {
	most, cut int
	list      []foundLetter
	held      int // bytes
}

type foundLetter struct {
	inspect.DeadLetter
	bytes int // of the value before the cut
}

func (l *foundLetter) size() int { return l.Record.ContentSize() + len(l.Envelope.Text) }

func (f *foundLetters) add(d *inspect.DeadLetter) {
	l := foundLetter{*d, len(d.Record.Value)}
	l.Record.Value = cutValue(d.Record.Value, f.cut)
	f.list = append(f.list, l)
	f.held += l.size()
}

func (f *foundLetters) isLarge() bool { return f.held >= foundBytesMax }

// dropOldest removes and returns the last one, if they are more than an answer
// takes.
func (f *foundLetters) dropOldest() (l foundLetter, ok bool) {
	n := len(f.list)
	if n <= 1 || n <= f.most && !f.isLarge() {
		return l, false
	}
	l = f.list[n-1]
	f.list = slices.Delete(f.list, n-1, n)
	f.held -= l.size()
	return l, true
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
		text := errorOf(d.Envelope.Text)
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
