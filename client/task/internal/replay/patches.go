package replay

import (
	"slices"

	"github.com/mortarmq/mortarmq/wire/api"
)

// patches has the answers of a workflow.
type patches struct {
	answers map[string]bool
	unasked []string    // saved true answers that the run must ask for
	unsaved []api.Patch // answers of this run
}

func newPatches(saved []api.Patch, retired []string) patches {
	p := patches{unasked: Binding(saved, retired)}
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

// retiredEarly returns a retired patch whose old path the job needs, or "".
func retiredEarly(saved []api.Patch, retired []string) string {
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

func (p *patches) set(name string, value bool) {
	if p.answers == nil {
		p.answers = map[string]bool{}
	}
	p.answers[name] = value
}

// Patched returns the saved answer of a patch. A new one is false while the run
// replays.
func (r *Replay) Patched(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &r.patches
	if i := slices.Index(p.unasked, name); i >= 0 {
		p.unasked = slices.Delete(p.unasked, i, i+1)
		r.advance(false)
	}
	if _, isKnown := p.answers[name]; !isKnown {
		value := !r.isReplaying.Load()
		p.set(name, value)
		p.unsaved = append(p.unsaved, api.Patch{Name: name, Value: value})
	}
	return p.answers[name]
}

// TakeUnsaved returns the new answers, once each.
func (r *Replay) TakeUnsaved() []api.Patch {
	r.mu.Lock()
	defer r.mu.Unlock()
	unsaved := r.patches.unsaved
	r.patches.unsaved = nil
	return unsaved
}
