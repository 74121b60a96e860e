package shared

import (
	"github.com/mortarmq/mortarmq/node/internal/workflows"
	"github.com/mortarmq/mortarmq/node/op"
)

// Ability says which workflows a worker can run. Each includes those before it.
type Ability uint8

// The abilities.
const (
	RunsSteps     Ability = iota // as 0.5.0 did
	ReplaysAll                   // also caught failures, races and restarts
	ChecksReplays                // also checked workflows
	HonoursFacts                 // also those whose steps have facts
)

// code is what a worker runs, as far as its last receive has told.
type code struct {
	version string // of its application, or ""
	ability Ability
}

// needs is what a job asks of its worker. The zero value suits all.
type needs struct {
	ability Ability
	avoid   workflows.WorkerVersion // that has held it, or 0
}

func (n needs) suit(c code) bool {
	return c.ability >= n.ability && (n.avoid == 0 || !n.avoid.Is(c.version))
}

func (n needs) suitsReceive(r *receive) bool { return n.suit(code{r.Version, r.Ability}) }

// needsOf returns the needs of a job that is due.
func (d *dispatch) needsOf(s *scan, seq op.Sequence) (n needs) {
	v, job := d.gs.view, op.Origin{Group: d.group.id, Partition: s.part, Sequence: seq}
	if v.Replays().IsChecked(job) {
		n.ability = ChecksReplays
		if v.Replays().HasFacts(job) {
			n.ability = HonoursFacts
		}
	} else if v.NeedsNewerWorker(job) {
		n.ability = ReplaysAll
	}

	hold, isHeld := v.Replays().Hold(job)
	if !isHeld {
		return n
	}
	// A held job waits for a worker of another version, if there is one. That
	// lasts for one offer: such a worker may not know the task at all.
	other := needs{ability: n.ability, avoid: hold.Version}
	if last, _ := s.view.Delivery(seq); last.Suspended && d.gs.hasWorkerFor(d.group.id, other) {
		return other
	}
	return n
}

// hasWorkerFor reports whether a worker with a receive or a job suits a job.
func (gs *Groups) hasWorkerFor(id op.GroupID, n needs) bool {
	if pool := gs.workers.pools[gs.poolKeyOf(id)]; pool != nil {
		for c := range pool.present { // order-free: any
			if n.suit(c) {
				return true
			}
		}
	}
	return false
}
