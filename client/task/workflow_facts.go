package task

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/wire/api"
)

// facts is what a run records about a call, so that a replay can compare it.
// The broker stores it with the step, and does not interpret it.
type facts struct {
	replay.Stamp
	Task string `json:"fn,omitempty"`   // of a set's children
	Args string `json:"args,omitempty"` // a digest
	// Type is the digest of the value's Fields, which a note has. So a loop
	// records the names once.
	Type string `json:"type,omitempty"`
	// Signals has the Type of each signal of a First.
	Signals map[string]string `json:"signals,omitempty"`

	Once           bool            `json:"once,omitempty"`
	OutcomeUnknown bool            `json:"unknown,omitempty"`
	Subject        json.RawMessage `json:"subject,omitempty"`
	Answer         string          `json:"answer,omitempty"` // "bool" gives the console two buttons

	// Notes are the facts of things that have no record of their own.
	Notes notes `json:"notes,omitempty"`
}

type notes = map[string]json.RawMessage

// The keys of notes. Those with a colon are followed by a name.
const (
	startsNote    = "starts"    // no step has run without a record of its start
	skippedNote   = "skipped:"  // a call that has left the code
	acceptedNote  = "accepted:" // a mismatch with which an operator has let the job proceed
	argumentsNote = "arguments"
	signalNote    = "signal:"
	resultNote    = "result:"
	fieldsNote    = "fields:"
)

// noteBytesMax is where a step stops taking notes. The rest go with the next.
const noteBytesMax = 64 << 10

// factBook has the facts of one workflow. The zero value has none.
type factBook struct {
	// These are from earlier runs, and do not change.
	byStep map[string]recordedCall
	stamps []*replay.Stamp // in the order of replay.Steps
	stored notes

	mu      sync.Mutex
	made    map[string]bool // the notes of this run
	pending notes           // those that no request has taken yet
}

// recordedCall is what earlier runs have saved under one name.
type recordedCall struct {
	step  *api.Step
	facts *facts
	final *finalCall // nil unless it is cached
}

// noFacts are those of a new call.
var noFacts = new(facts)

func parseFacts(step *api.Step) *facts {
	f := new(facts)
	if len(step.Facts) > 0 {
		_ = json.Unmarshal(step.Facts, f) // a rule that lacks its fact does not apply
	}
	return f
}

// load takes the facts of page. cached may be nil.
func (b *factBook) load(page *api.Steps, cached *cachedWorkflow) {
	steps := replay.Steps(page)
	if len(steps) == 0 {
		return
	}
	b.byStep, b.stored = make(map[string]recordedCall, len(steps)), notes{}
	b.stamps = make([]*replay.Stamp, len(steps))
	for i, step := range steps {
		c := recordedCall{step: step}
		if cached != nil && i < len(cached.finals) && cached.finals[i] != nil {
			c.facts, c.final = cached.finals[i].facts, cached.finals[i]
		} else {
			c.facts = parseFacts(step)
		}
		b.byStep[step.Name], b.stamps[i] = c, &c.facts.Stamp
		for key, note := range c.facts.Notes {
			if b.stored[key] == nil {
				b.stored[key] = note
			}
		}
	}
}

// of returns the recorded facts of a step, which the caller must not change.
func (b *factBook) of(step string) *facts { return cmp.Or(b.byStep[step].facts, noFacts) }

// argumentsStep stands for the job's arguments where a step is expected.
const argumentsStep = ""

// isStamped reports whether every saved step has a stamp.
func (b *factBook) isStamped() bool {
	return !slices.ContainsFunc(b.stamps, func(s *replay.Stamp) bool { return s.After == nil })
}

func skippedKey(c replay.Call) string { return skippedNote + c.Kind + " " + c.Name }

func (b *factBook) wasSkipped(c replay.Call) bool { return b.stored[skippedKey(c)] != nil }

// note adds a note to the next request with facts, unless the key has one.
func (b *factBook) note(key string, value json.RawMessage) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stored[key] != nil || b.made[key] {
		return
	}
	if b.made == nil {
		b.made, b.pending = map[string]bool{}, notes{}
	}
	b.made[key], b.pending[key] = true, value
}

// attachNotes moves pending notes to the facts of a step. Those replace its
// earlier facts, so they keep the notes of these too.
func (b *factBook) attachNotes(step string, f *facts) {
	b.mu.Lock()
	defer b.mu.Unlock()
	earlier := b.of(step).Notes
	if len(earlier)+len(b.pending) == 0 {
		return
	}
	if f.Notes == nil {
		f.Notes = notes{}
	}
	maps.Copy(f.Notes, earlier)
	size := 0
	for key, note := range f.Notes {
		size += len(key) + len(note)
	}
	for key, note := range b.pending {
		if size > noteBytesMax {
			return
		}
		size += len(key) + len(note)
		f.Notes[key] = note
		delete(b.pending, key)
	}
}

var trueNote = json.RawMessage("true")

// decideOnStarts applies RuleRecordStarts.
func (r *run) decideOnStarts() {
	// Even code without the edition keeps the list complete. And once a step
	// may have run without a record, further records would be of no use.
	r.recordsStarts = r.facts.stored[startsNote] != nil
	if r.rules.has(RuleRecordStarts) && r.isSurelyFirst() && r.hasHook() {
		r.recordsStarts = true
		r.facts.note(startsNote, trueNote)
	}
}

// isSurelyFirst reports whether no run can have begun a step since the job's
// publish or last restart.
func (r *run) isSurelyFirst() bool {
	d := r.delivery
	return len(r.facts.byStep) == 0 && (d == nil || d.Attempt == 1 && !d.FromDLQ && r.id == d.JobID())
}

// encodeFacts returns the facts of a call for the request that stores them, or
// nil if there are none.
func (r *run) encodeFacts(c *call) []byte {
	if sequencer, ok := r.replay.(*replay.Sequencer); ok {
		for _, skipped := range sequencer.Skipped() {
			r.facts.note(skippedKey(skipped), trueNote)
		}
	}
	r.facts.attachNotes(c.name, &c.facts)
	c.facts.Stamp = r.clock.Final(c.facts.Stamp)
	if reflect.ValueOf(&c.facts).Elem().IsZero() {
		return nil
	}
	text, _ := json.Marshal(&c.facts) // its raw parts come from encoding/json
	return text
}

// creationFacts is encodeFacts for a set or a wait, which keeps its first ones.
func (r *run) creationFacts(c *call, saved *api.Step) []byte {
	if saved != nil {
		return nil
	}
	return r.encodeFacts(c)
}

// mismatch holds the job because a call contradicts the facts of a step, unless
// an operator has let it proceed.
func (r *run) mismatch(step, problem, cure string) error {
	if r.page.Proceed { // the fact stays, so later runs must accept it too
		r.facts.note(acceptedNote+step, trueNote)
		return nil
	}
	if !r.isChecked || r.facts.stored[acceptedNote+step] != nil {
		return nil
	}
	return r.diverge(&replay.Divergence{Mismatch: problem, Cure: cure})
}
