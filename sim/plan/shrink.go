package plan

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
)

// Shrink returns the smallest plan that it finds for which fails still reports
// true. fails runs a plan and reports whether it fails in the same way as p. It
// is called at most budget times.
//
// Events are taken out first, many at a time and then one by one; that removes
// clients too. Then arguments and knobs get their defaults, which makes one
// node of three where that is enough. Then counts, sizes and times are halved.
// All of it is repeated as long as events go.
func Shrink(p *Plan, fails func(*Plan) bool, budget int) *Plan {
	s := shrinker{best: p.clone(), fails: fails, budget: budget}
	for first := true; s.dropEvents() || first; first = false {
		s.dropMarks()
		s.dropArgs()
		s.dropKnobs()
		s.halveArgs()
		s.shrinkTopics()
		s.halveEnd()
	}
	return s.best
}

// Shape names the kinds of a plan's events, each once and sorted. Shrunk plans
// of one bug tend to have the same shape.
func (p *Plan) Shape() []string {
	names := make([]string, len(p.Events))
	for i := range p.Events {
		names[i] = p.Events[i].Kind.Name
	}
	slices.Sort(names)
	return slices.Compact(names)
}

type shrinker struct {
	best   *Plan // the smallest that fails
	fails  func(*Plan) bool
	budget int
}

// try makes candidate the best plan if it fails.
func (s *shrinker) try(candidate *Plan) bool {
	if s.budget <= 0 || candidate.CheckNodes() != nil || candidate.checkTopics() != nil {
		return false
	}
	s.budget--
	if !s.fails(candidate) {
		return false
	}
	s.best = candidate
	return true
}

// dropEvents reports whether it has taken any event out. It begins at the end:
// what comes after the failure goes first, and so do the users of a client.
func (s *shrinker) dropEvents() bool {
	before := len(s.best.Events)
	for size := (before + 1) / 2; size >= 1; size /= 2 {
		for end := len(s.best.Events); end > 0; end -= size {
			c := s.best.clone()
			c.Events = slices.Delete(c.Events, max(0, end-size), end)
			s.try(c)
		}
	}
	return len(s.best.Events) < before
}

// dropMarks lets events happen at their time, without waiting for a mark.
func (s *shrinker) dropMarks() {
	for i, e := range s.best.Events {
		if e.When != "" {
			c := s.best.clone()
			c.Events[i].When, c.Events[i].After = "", 0
			s.try(c)
		}
	}
}

// dropArgs keeps those that name a client, a topic or a group.
func (s *shrinker) dropArgs() {
	for i := range s.best.Events {
		for j := len(s.best.Events[i].Args) - 1; j >= 0; j-- {
			c := s.best.clone()
			e := &c.Events[i]
			p, value := e.Kind.param(e.Args[j].Name), e.Args[j].Value
			if p.Unit == Index || (p.Unit == Count || p.Unit == Bytes) && value < p.Default {
				continue
			}
			e.Args = slices.Delete(e.Args, j, j+1)
			s.try(c)
		}
	}
}

func (s *shrinker) halveArgs() {
	for i := range s.best.Events {
		for j := range s.best.Events[i].Args {
			for {
				e := &s.best.Events[i]
				p := e.Kind.param(e.Args[j].Name)
				half := e.Args[j].Value / 2
				if p.Unit != Count && p.Unit != Bytes || half < max(1, p.Min) {
					break
				}
				c := s.best.clone()
				c.Events[i].Args[j].Value = half
				if !s.try(c) {
					break
				}
			}
		}
	}
}

func (s *shrinker) dropKnobs() {
	for i := 0; i < len(s.best.Knobs); {
		c := s.best.clone()
		c.Knobs = slices.Delete(c.Knobs, i, i+1)
		if !s.try(c) {
			i++
		}
	}
}

// shrinkTopics takes out the last topics if no event names them, and halves the
// partitions of the others.
func (s *shrinker) shrinkTopics() {
	for ok := true; ok && len(s.best.Topics) > 1; {
		c := s.best.clone()
		c.Topics = c.Topics[:len(c.Topics)-1]
		ok = s.try(c)
	}
	for i := range s.best.Topics {
		for ok := true; ok && s.best.Topics[i].Partitions > 1; {
			c := s.best.clone()
			c.Topics[i].Partitions /= 2
			ok = s.try(c)
		}
	}
}

// halveEnd halves the time between the last event and the end, in seconds.
func (s *shrinker) halveEnd() {
	least := clock.Second
	if n := len(s.best.Events); n > 0 {
		least += s.best.Events[n-1].At / clock.Second * clock.Second
	}
	for ok := true; ok && s.best.End > least; {
		c := s.best.clone()
		c.End = least + (c.End-least)/2/clock.Second*clock.Second
		ok = s.try(c)
	}
}
