package admin

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/node/machine/jobid"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/sqsid"
)

const (
	// A search through many queues responds, with a cursor, once it has run for
	// findTime or has found foundJobsMax jobs.
	findTime     = 300 * time.Millisecond
	foundJobsMax = 100
)

var isMessageID = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`).MatchString

// jobFinder is one request's search for a job whose queue is unknown. The
// search text can be a job id, a job name or an SQS MessageId. A job id
// identifies its queue. A name is looked up in each queue that has named jobs.
// For a MessageId, the messages of all queues are scanned.
type jobFinder struct {
	*handler
	snapshot *snapshot
	text     string
	began    time.Time
	// whole is set if the request names a queue, which is then scanned to its
	// end over several requests. Otherwise the scan of a large queue is cut
	// short, so that it does not delay the other queues.
	whole bool
	body  api.FoundJobs
}

// findJobs searches the queues for a job. Its cursor, the parameter "after",
// consists of the queue at which to resume and, after a line feed, the
// sequences from which to read that queue's partitions.
func (h *handler) findJobs(w http.ResponseWriter, r *http.Request) {
	p := readParams(r)
	s := jobFinder{handler: h, text: p.required("find"), whole: p.Get("topic") != "", body: api.FoundJobs{Items: []api.FoundJob{}}}
	first, position, _ := strings.Cut(p.Get("after"), "\n")
	from, err := sequences(position, "after")
	if err != nil {
		p.fail(textBadCursor)
	}
	c, topics, f := h.selectTopics(r.Context(), p)
	s.snapshot, s.began = c, time.Now()
	if id, err := wire.ParseJobID(s.text); f == nil && err == nil {
		s.findID(topics, id)
	}
	if f == nil && len(s.body.Items) == 0 {
		f = s.walk(r.Context(), topics, first, from)
	}
	if f != nil {
		f.reply(w)
		return
	}
	reply(w, http.StatusOK, s.body)
}

// findID adds the job id to the results, for the topic whose tag the id
// contains.
func (s *jobFinder) findID(topics []*api.TopicOverview, id wire.JobID) {
	for _, t := range topics {
		if jobid.IsOfTopic(s.snapshot.jobTags[t.Topic], id) {
			s.addToGroups(t)
		}
	}
}

// addToGroups adds a result with the requested job id for each shared group of
// t.
func (s *jobFinder) addToGroups(t *api.TopicOverview) {
	for _, g := range t.Items {
		if g.Kind != api.KindPartitioned && len(s.body.Items) < foundJobsMax {
			s.body.Items = append(s.body.Items, api.FoundJob{Topic: t.Topic, Group: g.Group, Job: s.text})
		}
	}
}

// walk searches the queues in name order, beginning with the queue first. If
// from is not empty, the scan of first resumes at those sequences.
func (s *jobFinder) walk(ctx context.Context, topics []*api.TopicOverview, first string, from []uint64) *failure {
	searched := 0
	for _, t := range topics {
		if t.Kind != api.KindQueue || t.Topic < first || t.Published == 0 && !s.whole {
			continue
		}
		if searched++; searched > 1 && (time.Since(s.began) >= findTime || len(s.body.Items) >= foundJobsMax) {
			s.body.Next = t.Topic
			return nil
		}
		var f *failure
		if t.Topic != first || len(from) == 0 {
			from = slices.Repeat([]uint64{1}, t.Partitions)
			f = s.findInQueue(ctx, t)
		}
		if (f == nil || f.isGone()) && isMessageID(s.text) {
			f = s.findMessageID(ctx, t, from)
		}
		if f != nil && !f.isGone() {
			return f
		}
	}
	return nil
}

// findInQueue looks the search text up in queue t, as a job name or as a job id
// from before a restore. Such an id has a tag that no topic has any longer, so
// each queue must be asked.
func (s *jobFinder) findInQueue(ctx context.Context, t *api.TopicOverview) *failure {
	id, err := wire.ParseJobID(s.text)
	if err != nil {
		return s.findName(ctx, t)
	}
	isThere, f := ask(ctx, s.handler, inspect.HasJob{In: inspect.In{Topic: t.Topic}, ID: id})
	if isThere {
		s.addToGroups(t)
	}
	return f
}

func (s *jobFinder) findName(ctx context.Context, t *api.TopicOverview) *failure {
	if !s.snapshot.hasNames[t.Topic] || wire.CheckJobName(s.text) != nil {
		return nil
	}
	a, f := ask(ctx, s.handler, inspect.LookUpName{In: inspect.In{Topic: t.Topic}, Name: s.text})
	for i := range a {
		s.body.Items = append(s.body.Items, api.FoundJob{Topic: t.Topic, Job: a[i].ID.String()})
	}
	return f
}

func (s *jobFinder) findMessageID(ctx context.Context, t *api.TopicOverview, from []uint64) *failure {
	want, spent := strings.ToLower(s.text), effort{began: time.Now()}
	for !spent.spent() {
		a, f := ask(ctx, s.handler, inspect.ReadTail{Topic: t.Topic, From: from, Max: scanPage})
		if f != nil || len(a.Records) == 0 {
			return f
		}
		for i, r := range a.Records {
			header := func(name string) string { return string(wire.Headers(r.Headers).Get(name)) }
			if sqsid.Of(t.Topic, a.Partitions[i], uint64(r.Sequence), uint64(r.ProducerID), header) == want {
				s.body.Items = append(s.body.Items, api.FoundJob{Topic: t.Topic, Job: a.JobID(i).String()})
				return nil
			}
		}
		spent.records += len(a.Records)
		spent.bytes += a.Bytes
		from = a.Next
	}
	if s.whole {
		s.body.Next = t.Topic + "\n" + strings.ReplaceAll(strings.Trim(fmt.Sprint(from), "[]"), " ", ",")
	} else {
		s.body.Unfinished = append(s.body.Unfinished, t.Topic)
	}
	return nil
}
