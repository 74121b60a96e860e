package task

import (
	"fmt"
	"strings"
	"sync"
	"unicode"
)

// warnedPlacesMax bounds the warnings about one task, and their memory.
const warnedPlacesMax = 1024

// strictness tells a task's user of what would go wrong silently.
type strictness struct {
	app   *App
	kind  string // kindTask or one of its kin
	task  string // or the name of the topic or subscriber
	rules Rule
}

// The kinds of definitions, as messages name them.
const (
	kindTask       = "task"
	kindTopic      = "topic"
	kindSubscriber = "subscriber"
)

func (s strictness) isStrict() bool { return s.rules.has(RuleStrict) }

// advises reports whether a task that the app handles is to be warned where a
// rule would act. One that has turned the rule off is not.
func (s strictness) advises(rule Rule) bool {
	return s.rules.has(RuleStrict|rule) && !(s.app.opt.Without | s.app.routes[s.task].Without).has(rule)
}

func (s strictness) describe(place string, problem error) error {
	return fmt.Errorf("%s %s: %s: %w", s.kind, s.task, place, problem)
}

// tell returns an error if the task is strict, and otherwise warns. It does
// nothing without a problem.
func (s strictness) tell(place string, problem error) error {
	if problem == nil {
		return nil
	}
	if s.isStrict() {
		return s.describe(place, problem)
	}
	s.warn(place, fmt.Errorf("%w (a strict task refuses this)", problem))
	return nil
}

func (s strictness) warn(place string, problem error) {
	if s.app.warned.add(s.task, place) {
		s.app.log().Warn(s.describe(place, problem).Error())
	}
}

// warnedPlaces has the places of each task that have had their warning.
type warnedPlaces struct {
	mu     sync.Mutex
	byTask map[string]map[string]bool
	limit  int // for each task
}

func newWarnedPlaces(limit int) *warnedPlaces {
	return &warnedPlaces{byTask: map[string]map[string]bool{}, limit: limit}
}

// add reports whether the place is new.
func (w *warnedPlaces) add(task, place string) bool {
	// The steps of a loop differ only in their numbers, and are one place.
	place = strings.Join(strings.FieldsFunc(place, unicode.IsDigit), "")

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byTask[task] == nil {
		w.byTask[task] = map[string]bool{}
	}
	places := w.byTask[task]
	if places[place] || len(places) == w.limit {
		return false
	}
	places[place] = true
	return true
}
