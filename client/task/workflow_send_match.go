package task

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
)

const (
	// sendsMax is how many sends of a workflow are remembered. Those with an id
	// have as many notes of their own.
	sendsMax     = 1024
	tooManySends = "it may be repeating a send, because a workflow remembers only 1024 publishes and signals outside steps"
	// exactPosition is the position in a note that only an equal send after the
	// same call matches. It is for a send with an id, and for one after the
	// last call of a failed run, whose retry may take another path.
	exactPosition = -1
	// withID is the shape in the note of a send with an id.
	withID = "id"
	// onlyEqual is the shape in the note of a send that only equal content
	// matches. Any other shape is a digest, which releases up to 0.12.0 stored
	// in order to pair sends that vary.
	onlyEqual = "eq"
)

// sendGroup stands for the sends to one target between two calls. Its fields
// are digests.
type sendGroup struct {
	target string // the task, the topic, or the signal and its job
	after  string // the call that has returned last
}

type sendSlot struct {
	sendGroup
	position int
}

// sendKind stands for the sends of a group that have one shape.
type sendKind struct {
	sendGroup
	shape string
}

// sendMark identifies a send.
type sendMark struct {
	sendSlot
	content string
	shape   string // the digest of the content without the characters that vary
	// key is the key of the send's note. In a guess, it is that of the note
	// whose outcome was returned, or "".
	key string
}

func (m *sendMark) kind() sendKind { return sendKind{m.sendGroup, m.shape} }

// sendPlan is the verdict of settle for the next run: the key of each slot's
// note, or "" for a new send.
type sendPlan map[sendSlot]string

// sends matches the publishes and signals that a run sends outside steps with
// the notes of earlier runs. A replayed send that equals no note is either new,
// or takes the place of an earlier one. Only the later sends can tell which, so
// the replay guesses, sends nothing, and checks its guesses at its end. See
// docs/design/deploys.md.
type sends struct {
	mu           sync.Mutex
	lastCall     string
	plan         sendPlan
	positions    map[sendGroup]int // nil until load
	counts       map[bool]int      // numbers the notes, by whether they have an id
	unused       []*sendMark       // the notes that no send has matched, oldest first
	exact        []*sendMark       // like unused, for the notes with exactPosition
	stable       map[sendKind]bool // the kinds of the sends that equal a note
	guesses      []*sendMark
	isIncomplete bool // an earlier run has sent more than it could record
	isSettled    bool
	// hasShapes says that the workflow has a note of 0.12.0 or earlier, and so
	// pairs sends that vary until it restarts.
	hasShapes bool
	accepted  map[string]bool // the targets for which an operator has accepted other content
}

// sendMoment is the state of a run when its function sends something.
type sendMoment struct{ isReplaying, hasBranches, hasProceeded bool }

func (s *sends) mayVary(m *sendMark) bool { return s.hasShapes || s.accepted[m.target] }

func (s *sends) load(stored notes) {
	s.positions, s.stable, s.counts = map[sendGroup]int{}, map[sendKind]bool{}, map[bool]int{}
	s.isIncomplete = stored[sentMoreNote] != nil && stored[droppedNote+sentMoreNote] == nil
	numbers := map[*sendMark]int{}
	for key := range stored {
		parts := strings.Split(key, ":")
		if !strings.HasPrefix(key, sentNote) || len(parts) != 7 {
			continue
		}
		s.counts[parts[2] == withID]++
		s.hasShapes = s.hasShapes || parts[2] != withID && parts[2] != onlyEqual
		isReplaced := stored[replacedNote+key] != nil
		if isReplaced {
			s.accepted = withEntry(s.accepted, parts[3], true)
		}
		if stored[droppedNote+key] == nil {
			position, _ := strconv.Atoi(parts[5]) // begin has written both numbers
			m := &sendMark{sendSlot{sendGroup{parts[3], parts[4]}, position}, parts[1], parts[2], key}
			numbers[m], _ = strconv.Atoi(parts[6])
			if position == exactPosition || isReplaced {
				s.exact = append(s.exact, m)
			} else {
				s.unused = append(s.unused, m)
			}
		}
	}
	byNumber := func(a, b *sendMark) int { return cmp.Compare(numbers[a], numbers[b]) }
	slices.SortFunc(s.unused, byNumber)
	slices.SortFunc(s.exact, byNumber)
}

func (s *sends) onReturn(call string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastCall = call
}

// begin returns the outcome with which to skip a send. For a new send, it
// returns the key of its note instead, which is "" beyond sendsMax.
func (s *sends) begin(book *factBook, target, content, id string, now sendMoment) (earlier json.RawMessage, key string) {
	m := &sendMark{content: shortDigest(target+cmp.Or(id, content), 8), shape: onlyEqual}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.positions == nil {
		s.load(book.stored)
	}
	m.sendGroup = sendGroup{shortDigest(target, 4), shortDigest(s.lastCall, 3)}
	if s.hasShapes {
		m.shape = shortDigest(strings.Map(dropVarying, content), 2)
	}
	hasID := id != ""
	if hasID {
		m.shape, m.position = withID, exactPosition
	} else {
		m.position = s.positions[m.sendGroup]
		s.positions[m.sendGroup]++
	}
	number := s.counts[hasID]
	if earlier = s.match(book, m, now); earlier != nil || number >= sendsMax {
		return earlier, ""
	}
	s.counts[hasID]++
	return nil, fmt.Sprintf("%s%s:%s:%s:%s:%d:%d", sentNote, m.content, m.shape, m.target, m.after, m.position, number)
}

func shortDigest(text string, bytes int) string {
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%x", sum[:bytes])
}

// dropVarying removes the characters of numbers, times and UUIDs.
func dropVarying(r rune) rune {
	if strings.ContainsRune("0123456789abcdef.:-", r) {
		return -1
	}
	return r
}

func (s *sends) match(book *factBook, m *sendMark, now sendMoment) json.RawMessage {
	stored := book.stored
	for i, note := range s.exact {
		if note.content == m.content && note.sendGroup == m.sendGroup {
			s.exact = slices.Delete(s.exact, i, i+1)
			return stored[note.key]
		}
	}
	if m.shape == withID {
		return nil
	}
	var match, equal, placed string
	// After a guess, any send may contain a wrong handle.
	mayRepeat := len(s.guesses) > 0 || s.isIncomplete
	for _, note := range s.unused {
		mayRepeat = mayRepeat || note.target == m.target
		if note.sendSlot == m.sendSlot {
			placed = note.key
		}
		if note.content == m.content && note.sendGroup == m.sendGroup {
			match = cmp.Or(match, note.key)
		} else if note.content == m.content {
			equal = cmp.Or(equal, note.key)
		}
	}
	// A value that varies may by chance equal one that was sent after another
	// call. So the position comes first, unless branches make it unreliable.
	if now.hasBranches || placed == "" {
		match = cmp.Or(match, equal)
	}
	switch planned, isPlanned := s.plan[m.sendSlot]; {
	case match != "":
		s.stable[m.kind()] = true
	case isPlanned:
		match = planned
	case now.isReplaying && !s.isSettled && mayRepeat:
		m.key = placed
		s.guesses = append(s.guesses, m)
		if placed == "" {
			return json.RawMessage(`{"id":"pending"}`)
		}
		return stored[placed]
	case placed != "" && now.hasProceeded:
		book.note(replacedNote+placed, trueNote)
	case s.mayVary(m):
		match = placed // a slow branch may get here after the replay has ended
	}
	if !s.use(match) {
		return nil
	}
	return stored[match]
}

// use removes a note from the unused ones, and reports whether it was there.
func (s *sends) use(key string) bool {
	before := len(s.unused)
	s.unused = slices.DeleteFunc(s.unused, func(note *sendMark) bool { return note.key == key })
	return len(s.unused) < before
}

// settle checks the guesses at the end of a replay. If one was wrong, it either
// returns the reason to hold the job, or makes a plan with which the function
// must run again. The caller holds mu.
func (s *sends) settle(book *factBook, hasProceeded bool) (mustRerun bool, problem string) {
	s.isSettled = true
	if len(s.guesses) == 0 {
		return false, ""
	}
	defer func() { s.guesses = nil }()
	plan := sendPlan{}
	if s.hasShapes {
		// If others of a shape have not varied, the rest may be other items.
		s.pair(plan, (*sendMark).kind, func(m, _ *sendMark) bool { return !s.stable[m.kind()] })
	}
	groupOf := func(m *sendMark) sendKind { return sendKind{sendGroup: m.sendGroup} }
	s.pair(plan, groupOf, func(m, note *sendMark) bool { return s.mayVary(m) && m.position == note.position })
	if !slices.ContainsFunc(s.guesses, func(m *sendMark) bool { return m.key == "" || plan[m.sendSlot] != m.key }) {
		return false, ""
	}

	added := map[string]bool{}
	for _, m := range s.guesses {
		if plan[m.sendSlot] == "" {
			plan[m.sendSlot], added[m.target] = "", true
		}
	}
	var doubtful []string
	for _, note := range s.unused {
		if added[note.target] {
			doubtful = append(doubtful, note.key)
		}
	}
	problem = "it sends something else outside steps than an earlier run has sent"
	if len(added) > 0 && s.isIncomplete {
		doubtful = append(doubtful, sentMoreNote)
		problem = tooManySends
	}
	if s.plan != nil || len(doubtful) > 0 && !hasProceeded {
		return false, problem
	}
	for _, key := range doubtful {
		book.note(droppedNote+key, trueNote)
		if slices.ContainsFunc(s.guesses, func(m *sendMark) bool { return m.key == key }) {
			book.note(replacedNote+key, trueNote)
		}
	}
	s.plan = plan
	return true, ""
}

// pair pairs the guesses of each kind with its unused notes, if there are as
// many of both and all of them fit.
func (s *sends) pair(plan sendPlan, kindOf func(*sendMark) sendKind, fits func(guess, note *sendMark) bool) {
	guesses, recorded := map[sendKind][]*sendMark{}, map[sendKind][]*sendMark{}
	for _, m := range s.guesses {
		if plan[m.sendSlot] == "" {
			guesses[kindOf(m)] = append(guesses[kindOf(m)], m)
		}
	}
	for _, note := range s.unused {
		recorded[kindOf(note)] = append(recorded[kindOf(note)], note)
	}
	for kind, marks := range guesses {
		slices.SortFunc(recorded[kind], func(a, b *sendMark) int { return cmp.Compare(a.position, b.position) })
		if slices.EqualFunc(marks, recorded[kind], fits) {
			for i, note := range recorded[kind] {
				plan[marks[i].sendSlot] = note.key
				s.use(note.key)
			}
		}
	}
}
