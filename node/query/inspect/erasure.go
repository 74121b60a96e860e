package inspect

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/permission"
)

// ReceiptOfKey returns the receipt of a new erasure of key. Without topics it
// is for all topics.
func ReceiptOfKey(id [16]byte, key []byte, topics []string) api.ErasureReceipt {
	return receiptOf(&op.Receipt{ID: id, Key: op.DigestKey(key), Topics: topics})
}

// ReceiptOfJob returns the receipt of a new erasure of one job.
func ReceiptOfJob(id [16]byte, queue, job string) api.ErasureReceipt {
	return api.ErasureReceipt{ID: hex.EncodeToString(id[:]), Topics: []string{queue}, Job: job}
}

func receiptOf(r *op.Receipt) api.ErasureReceipt {
	a := api.ErasureReceipt{ID: hex.EncodeToString(r.ID[:]), Topics: slices.Clone(r.Topics), Job: r.Job, BegunMs: r.Begun}
	a.ErasesPublished, a.KeepsPublished = r.ErasesPublished, r.KeepsPublished
	if r.Job == "" {
		a.KeyDigest = fmt.Sprintf("%016x", uint64(r.Key))
	}
	return a
}

// Receipts returns the receipts of all erasures in a state, the oldest first.
func Receipts(v machine.View) (all []api.ErasureReceipt) {
	for e, ok := v.Erasures().Next(0); ok; e, ok = v.Erasures().Next(e.Number) {
		all = append(all, numberedReceipt(&e))
	}
	return all
}

func numberedReceipt(e *machine.Erasure) api.ErasureReceipt {
	r := receiptOf(e.Receipt)
	r.Number = e.Number
	return r
}

// LackedErasures returns, each once, the receipts of listed that were never
// begun in a state whose Receipts are stored. An erasure that the state has
// forgotten must not be repeated, because it would erase what its key has
// published since. The numbers in listed must count the history of that state.
func LackedErasures(stored, listed []api.ErasureReceipt) (lacked []api.ErasureReceipt) {
	known := map[string]bool{}
	for _, r := range stored {
		known[r.ID] = true
	}
	for _, r := range listed {
		isForgotten := len(stored) > 0 && IsForgotten(stored[0], r)
		if !known[r.ID] && !isForgotten {
			known[r.ID] = true
			lacked = append(lacked, r)
		}
	}
	return lacked
}

// IsForgotten reports whether a state whose oldest receipt is oldest has begun
// and forgotten r. The number of r must count that state's history, or be 0.
func IsForgotten(oldest, r api.ErasureReceipt) bool {
	switch {
	case oldest.Number == 1:
		return false
	case r.Number != 0:
		return r.Number < oldest.Number
	}
	// The receipt is of release 0.12.0, or of another history. ReceiptsMax
	// erasures lie between a forgotten one and a later one.
	return r.BegunMs != 0 && r.BegunMs <= oldest.BegunMs
}

// ParseReceipt checks a receipt, and converts it to its form in the log.
func ParseReceipt(a api.ErasureReceipt) (*op.Receipt, error) {
	id, badID := hex.DecodeString(a.ID)
	key, badKey := strconv.ParseUint(a.KeyDigest, 16, 64)
	_, badJob := wire.ParseJobID(a.Job)
	switch {
	case badID != nil || len(id) != 16:
		return nil, fmt.Errorf("the id of an erasure must have 32 hexadecimal digits, and is %q", a.ID)
	case a.Job == "" && badKey != nil, a.Job != "" && (badJob != nil || a.KeyDigest != "" || len(a.Topics) != 1):
		return nil, fmt.Errorf("the erasure %s needs either a key, or one queue and the id of a job", a.ID)
	case a.ErasesPublished && a.KeepsPublished:
		return nil, fmt.Errorf("the erasure %s cannot both erase and keep what handlers have published", a.ID)
	case len(a.Topics) > op.ErasureTopicsMax:
		return nil, fmt.Errorf("an erasure can name at most %d topics: split it, or erase in all topics", op.ErasureTopicsMax)
	}
	for _, name := range a.Topics {
		if wire.CheckTopicName([]byte(name)) != nil || wire.IsDLQName([]byte(name)) {
			return nil, fmt.Errorf("%q is not a topic that an erasure can name: the dead letters of NAME are erased with NAME", name)
		}
	}
	return &op.Receipt{
		ID: [16]byte(id), Begun: a.BegunMs, Key: op.KeyDigest(key), Job: a.Job, Topics: slices.Clone(a.Topics),
		ErasesPublished: a.ErasesPublished, KeepsPublished: a.KeepsPublished,
	}, nil
}

// mayErase reports whether the caller may delete in all topics of a receipt.
func mayErase(c *query.Call, topics []string) bool {
	if len(topics) == 0 {
		return c.Scope == nil || slices.ContainsFunc(c.Scope.User.Rules, func(r access.Rule) bool {
			return r.Rights&permission.Delete != 0 && r.Pattern == access.Everything
		})
	}
	return !slices.ContainsFunc(topics, func(name string) bool { return !c.May(permission.Delete, name) })
}

// BeginErasure returns the op that begins the erasure of a receipt. If the
// receipt's job does not exist, it calls refuse, and the op erases nothing.
func (i *Inspector) BeginErasure(r *op.Receipt, refuse func(wire.Code, string)) *op.Op {
	if i.view.Settings().Version < feature.KeptPublished {
		r.KeepsPublished = false // it erases the same, and a restore asks again
	}
	o := &op.Op{Kind: op.KindErase, Erasure: &op.ErasureChange{Action: op.EraseBegin, Receipt: r}}
	if id, err := wire.ParseJobID(r.Job); err == nil {
		// An event has the same id in all shared groups, and is erased in all.
		in := In{Topic: r.Topics[0]}
		if t, ok := i.view.TopicByName([]byte(in.Topic)); ok {
			for _, reader := range i.view.Readers(t.ID) {
				if g, _ := i.view.Group(reader); g.Shared {
					in.Group = g.Name
					break
				}
			}
		}
		if g, ok := i.FindJobs(in, []wire.JobID{id}, refuse); ok {
			t, _ := i.view.Topic(g.Topic)
			o.Topic, o.Partition, o.Erasure.Serial = t.ID, op.PartitionID(id.Partition), t.Serial
			o.Erasure.Records = []op.ErasedRecord{{Sequence: op.Sequence(id.Sequence)}}
		}
	}
	return o
}

// AdmitErasure is BeginErasure for a caller's request. It returns nil after it
// has called refuse.
func (i *Inspector) AdmitErasure(c *query.Call, a api.ErasureReceipt, refuse func(wire.Code, string)) (o *op.Op) {
	r, err := ParseReceipt(a)
	missing := slices.IndexFunc(a.Topics, func(name string) bool { _, ok := i.view.TopicByName([]byte(name)); return !ok })
	switch {
	case err != nil:
		refuse(wire.CodeMalformedPayload, err.Error())
	case !mayErase(c, r.Topics):
		refuse(wire.CodeNotPermitted, "an erasure needs the right delete on each of its topics, or on > if it names none")
	case missing >= 0:
		refuse(wire.CodeUnknownTopic, fmt.Sprintf("%q: %s", a.Topics[missing], TextNoTopic))
	default:
		if o = i.BeginErasure(r, refuse); r.Job != "" && o.Topic == 0 {
			return nil
		}
	}
	return o
}

// SpareMerged has Apply reject the EraseBegin o if it would lose the publish of
// another key, unless the caller accepts that. It returns the reason if Apply
// would reject o now, or else "".
func (i *Inspector) SpareMerged(o *op.Op, acceptsLoss bool) string {
	o.Erasure.SparesMerged = !acceptsLoss && i.view.Settings().Version >= feature.MergedJobs
	topic, job, isMerged := i.view.Duplicates().MergedJob(o)
	if !isMerged {
		return ""
	}
	t, _ := i.view.Topic(topic)
	id := i.view.JobID(i.sessions.JobTag(topic), topic, job.Partition, job.Sequence)
	return fmt.Sprintf("the job %s in the queue %s", id, t.Name) + machine.TextMerged
}

func countsOf(c machine.ErasureCounts) api.ErasureCounts {
	return api.ErasureCounts{
		Messages: c[machine.ErasedMessages], DeadLetters: c[machine.ErasedLetters], Results: c[machine.ErasedResults], HistoryEvents: c[machine.ErasedEvents],
		Workflows: c[machine.ErasedWorkflows], Schedules: c[machine.ErasedSchedules], Limits: c[machine.ErasedLimits],
	}
}

var erasureStates = [...]string{api.ErasureRemoving, api.ErasureRemoved, api.ErasureComplete}

// Erasure returns the status of an erasure.
func (i *Inspector) Erasure(e *machine.Erasure) api.Erasure {
	return api.Erasure{
		ErasureReceipt: numberedReceipt(e), State: erasureStates[e.State], Removed: countsOf(e.Counts),
		CompletedMs: e.Completed, WaitsFor: i.source.ErasureWaitsFor(e),
	}
}

// erasureAge returns the age of the oldest erasure that is not complete, or 0.
func (i *Inspector) erasureAge() clock.Duration {
	for e, ok := i.view.Erasures().Next(0); ok; e, ok = i.view.Erasures().Next(e.Number) {
		if e.State != machine.ErasureComplete {
			return clock.Duration(max(0, int64(i.source.Now().Wall)-int64(e.Begun))) * clock.Millisecond
		}
	}
	return 0
}

// Erasures asks for the erasure with the given ID, or for all if that is empty.
// The answer has only those that the caller could have begun.
type Erasures struct{ ID string }

// About implements query.Request.
func (Erasures) About() query.About { return query.About{IsFiltered: true} }

// Answer implements query.Of.
func (q Erasures) Answer(s *State, a *api.ErasureList) {
	// A restored broker serves as soon as it has proposed the erasures that its
	// backup lacks, and must not seem to have forgotten them.
	if s.sessions.ErasureIsBeginning() && s.awaitRead() {
		return
	}
	if s.source.IsRepeatingErasures() {
		s.Refuse(wire.CodeBackpressure, "the broker is still beginning the erasures that its backup lacks: try again")
		return
	}
	if q.ID != "" {
		id, _ := hex.DecodeString(q.ID)
		if len(id) != 16 {
			return
		}
		if e, ok := s.view.Erasures().ByID([16]byte(id)); ok && mayErase(s.Call, e.Topics) {
			a.Erasures = append(a.Erasures, s.Erasure(&e))
		}
		return
	}
	after := progressOf[uint32](s)
	for e, ok := s.view.Erasures().Next(*after); ok && !s.yield(); e, ok = s.view.Erasures().Next(e.Number) {
		if *after = e.Number; !mayErase(s.Call, e.Topics) {
			continue
		}
		s.view.Work().Visit(1)
		if !s.require(recordSize + len(e.Topics)*wire.MaxTopicLen) {
			return
		}
		a.Erasures = append(a.Erasures, s.Erasure(&e))
	}
}
