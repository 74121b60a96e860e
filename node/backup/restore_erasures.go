package backup

// This file decides which erasures a restored broker repeats, and how.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/wire/api"
)

// namedMax limits the erasures and the topics that an error names.
const namedMax = 5

// sourceOther is the source of an erasure that only OtherErasures have.
const sourceOther = "--erasures-file"

func notListed(id string) error {
	return unsuitable("the erasure %q is in no list of this restore, so it cannot be left out", id)
}

// checkSkipped rejects a mistyped id before anything is copied, because the
// erasure that was meant would be repeated.
func (r *restorer) checkSkipped(o RestoreOptions) error {
	for _, id := range o.SkipErasures {
		isBeside := slices.ContainsFunc(r.candidates, func(c candidate) bool { return c.List.has(id) })
		if !isBeside && !o.Erasures.List.has(id) && !slices.ContainsFunc(o.OtherErasures, func(e Erasures) bool { return e.has(id) }) {
			return notListed(id)
		}
	}
	return nil
}

// sourcesOf returns the name of the first list that has each erasure, by id.
func sourcesOf(places []Neighbour, others []Erasures) map[string]string {
	sources := map[string]string{}
	for _, r := range slices.Concat(others...) {
		sources[r.ID] = sourceOther
	}
	for _, n := range slices.Backward(places) {
		for _, r := range n.List {
			sources[r.ID] = n.Name
		}
	}
	return sources
}

// pendingErasures returns the erasures that the broker must begin on s, the
// restored backup. Each has the number that it will get there, by which the
// broker knows after a restart that it has begun it.
func (r *restorer) pendingErasures(s *state, o RestoreOptions) (Erasures, error) {
	related, err := r.relatives(s, o)
	if err != nil {
		return nil, err
	}
	var others []Erasures
	for _, n := range related {
		others = append(others, n.List)
	}
	stored := s.erasures()
	places := append([]Neighbour{{PlaceErasures: o.Erasures, ClusterID: r.was.ClusterID}}, related...)
	r.noteGaps(places, lackedErasures(stored, o.Erasures.List, others), stored.Last())
	if r.result.ListDamage != "" && r.result.UnknownErasures > 0 && len(o.OtherErasures) == 0 {
		return nil, unsuitable("%s, so %d of the erasures that this backup lacks are unknown: restore a newer backup, or pass another list with --erasures-file",
			r.result.ListDamage, r.result.UnknownErasures)
	}

	pending := lackedErasures(stored, o.Erasures.List, append(others, o.OtherErasures...))
	r.result.ErasureSources = sourcesOf(places, o.OtherErasures)
	for _, id := range o.SkipErasures {
		_, isListed := r.result.ErasureSources[id]
		isUndecided := slices.ContainsFunc(r.candidates, func(c candidate) bool { return c.err != nil && c.List.has(id) })
		switch {
		case isListed && !pending.has(id):
			return nil, unsuitable("the erasure %s began before this backup, so it cannot be left out: restore an older backup", id)
		case !isListed && !isUndecided:
			return nil, notListed(id)
		}
	}
	pending = slices.DeleteFunc(pending, func(e api.ErasureReceipt) bool { return slices.Contains(o.SkipErasures, e.ID) })
	pending = r.leaveOutPassed(pending, places, o.OtherErasures)
	slices.SortStableFunc(pending, func(a, b api.ErasureReceipt) int { return cmp.Compare(a.BegunMs, b.BegunMs) })
	first := stored.Last() + 1
	for i := range pending {
		pending[i].Number = first + uint32(i)
	}
	return pending, choosePublished(r.ctx, s, pending, o.Published)
}

// leaveOutPassed removes the erasures that only another cluster has, and that
// began before the backup's last entry. The backup's broker has run without
// them, as it does after --skip-erasure, so repeating them would undo that.
func (r *restorer) leaveOutPassed(pending Erasures, places []Neighbour, named []Erasures) Erasures {
	if r.was.Origin == 0 { // the backup does not record its time
		return pending
	}
	wanted := Erasures(slices.Concat(named...))
	for _, n := range places {
		if n.ClusterID == r.was.ClusterID {
			wanted = append(wanted, n.List...)
		}
	}
	wantedIDs, lastEntry := wanted.numbers(), r.was.Origin+uint64(r.was.CheckpointTime)
	kept := slices.DeleteFunc(slices.Clone(pending), func(e api.ErasureReceipt) bool {
		_, isWanted := wantedIDs[e.ID]
		return !isWanted && e.BegunMs != 0 && e.BegunMs < lastEntry
	})
	r.result.PassedErasures = len(pending) - len(kept)
	return kept
}

// choosePublished writes choice into each receipt of pending that needs one,
// because s has messages that its key's handlers have published. The broker had
// none of those left when it began the erasure, so nobody was asked.
func choosePublished(ctx context.Context, s *state, pending Erasures, choice string) error {
	if !slices.ContainsFunc(pending, needsChoice) {
		return nil
	}
	search := newPublishedSearch(s, pending)
	if err := search.run(ctx); err != nil {
		return err
	}
	var ids []string
	for i := range pending {
		if r := &pending[i]; search.found[i] {
			r.ErasesPublished, r.KeepsPublished = choice == api.PublishedErase, choice == api.PublishedKeep
			ids = append(ids, r.ID)
		}
	}
	if len(ids) == 0 || choice != "" {
		return nil
	}
	return unsuitable("handlers of erased keys have published jobs or events without a key, which this backup has in %s, "+
		"and no choice is recorded for the erasure %s: "+
		"restore with --published erase to remove those too, even if they are unfinished, or with --published keep to leave them",
		listSome(slices.Sorted(maps.Keys(search.topics))), listSome(ids))
}

func listSome(names []string) string {
	if len(names) > namedMax {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namedMax], ", "), len(names)-namedMax)
	}
	return strings.Join(names, ", ")
}

// publishedSearch finds the erasures whose dry run would demand a choice.
type publishedSearch struct {
	state *state
	// erased has the tags that go in any case. undecided has the others, each
	// with the indexes of the erasures whose handler key it stands for.
	erased    map[op.OwnerTag]bool
	undecided map[op.OwnerTag][]int

	found  map[int]bool // by the index of the erasure
	topics map[string]bool
}

func newPublishedSearch(s *state, pending Erasures) *publishedSearch {
	x := &publishedSearch{
		state: s, erased: map[op.OwnerTag]bool{}, undecided: map[op.OwnerTag][]int{}, found: map[int]bool{}, topics: map[string]bool{},
	}
	var all []op.TopicDigest
	for t, ok := s.view.NextTopic(0); ok; t, ok = s.view.NextTopic(t.ID) {
		if !t.IsTwin {
			all = append(all, s.view.TopicDigest(t.ID))
		}
	}
	for i, listed := range pending {
		if listed.Job != "" {
			continue
		}
		r, _ := inspect.ParseReceipt(listed) // ParseErasures has checked it
		var topics []op.TopicDigest
		for _, name := range r.Topics {
			topics = append(topics, op.DigestTopic(name))
		}
		if topics == nil {
			topics = all
		}
		for _, topic := range topics {
			for _, tag := range r.AppendTags(nil, topic) {
				x.erased[tag] = true
			}
			if needsChoice(listed) {
				tag := r.Key.AsHandlerKey().In(topic)
				x.undecided[tag] = append(x.undecided[tag], i)
			}
		}
	}
	return x
}

// run examines all records and workflows, as the dry run does.
func (x *publishedSearch) run(ctx context.Context) error {
	v := x.state.view
	matcher := inspect.Matcher{View: v, Doomed: x.note}
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
		partitions := []op.PartitionID{op.ResultsPartition, op.HistoryPartition}
		for p := range op.PartitionID(t.Partitions) {
			partitions = append(partitions, p)
			x.noteWorkflows(t, p)
		}
		for _, p := range partitions {
			if v.Retention().Kept(t.ID, p) == 0 {
				continue
			}
			err := x.state.eachRecord(ctx, t.ID, p, func(rec *format.Record) bool {
				if v.Erasures().IsKept(t.ID, p, rec.Sequence) {
					matcher.Match(t.ID, p, rec)
				}
				return true
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (x *publishedSearch) noteWorkflows(t machine.TopicView, p op.PartitionID) {
	v := x.state.view
	queue, _ := v.DefaultGroup(t.Name)
	job := v.Workflows().NextWorkflow(op.Origin{Group: queue.ID, Partition: p, Sequence: 1})
	for job.Sequence != 0 {
		label := v.Workflows().Label(job)
		x.note(t.ID, p, job.Sequence, label.Own, label.Root)
		job.Sequence++
		job = v.Workflows().NextWorkflow(job)
	}
}

// note stands in for machine.ErasureView.Doomed. It always returns 0.
func (x *publishedSearch) note(topic op.TopicID, p op.PartitionID, seq op.Sequence, tags ...op.OwnerTag) uint32 {
	v := x.state.view
	for _, tag := range tags {
		erasures := x.undecided[tag]
		if len(erasures) == 0 || v.Erasures().Doomed(topic, p, seq, tags...) != 0 || slices.ContainsFunc(tags, func(tag op.OwnerTag) bool { return x.erased[tag] }) {
			continue
		}
		t, _ := v.Topic(topic.Source())
		x.topics[t.Name] = true
		for _, i := range erasures {
			x.found[i] = true
		}
	}
	return 0
}
