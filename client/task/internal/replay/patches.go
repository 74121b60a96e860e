package replay

import (
	"slices"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Patches has the answers of a workflow. The mutex of its Engine guards it.
type Patches struct {
	answers map[string]bool
	Unasked []string    // saved true answers that the run must ask for
	unsaved []api.Patch // answers of this run
}

// NewPatches begins with the saved answers.
func NewPatches(saved []api.Patch, retired []string) Patches {
	p := Patches{Unasked: Binding(saved, retired)}
	for _, patch := range saved {
		p.set(patch.Name, patch.Value)
	}
	// This code has only their new paths, and so a worker that still has both
	// must take those.
	for _, name := range retired {
		if _, isKnown := p.answers[name]; !isKnown {
			p.set(name, true)
			p.unsaved = append(p.unsaved, api.Patch{Name: name, Value: true, Waived: true})
		}
	}
	return p
}

// RetiredEarly returns a retired patch whose old path the job needs, or "".
func RetiredEarly(saved []api.Patch, retired []string) string {
	for _, p := range saved {
		if !p.Value && !p.Waived && slices.Contains(retired, p.Name) {
			return p.Name
		}
	}
	return ""
}

// Binding returns the patches without which no run may go on, because an
// earlier one has taken their new path.
func Binding(saved []api.Patch, retired []string) (names []string) {
	for _, p := range saved {
		if p.Value && !p.Waived && !slices.Contains(retired, p.Name) {
			names = append(names, p.Name)
		}
	}
	return names
}

func (p *Patches) set(name string, value bool) {
	if p.answers == nil {
		p.answers = map[string]bool{}
	}
	p.answers[name] = value
}

// Ask reports whether the run has thereby asked for one of Unasked.
func (p *Patches) Ask(name string) bool {
	before := len(p.Unasked)
	p.Unasked = slices.DeleteFunc(p.Unasked, func(other string) bool { return other == name })
	return len(p.Unasked) < before
}

// Answer returns the saved answer. A new one is false while the run replays.
func (p *Patches) Answer(name string, isReplaying bool) bool {
	if _, isKnown := p.answers[name]; !isKnown {
		p.set(name, !isReplaying)
		p.unsaved = append(p.unsaved, api.Patch{Name: name, Value: !isReplaying})
	}
	return p.answers[name]
}

// TakeUnsaved returns the new answers, once each.
func (p *Patches) TakeUnsaved() []api.Patch {
	unsaved := p.unsaved
	p.unsaved = nil
	return unsaved
}
