package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// failedSyncs tracks the open files on which a sync has failed. The kernel has
// dropped the dirty pages, so a second sync would succeed without writing them.
// The loss would show only if the power failed before the next start.
type failedSyncs struct {
	blindCheck
	files []disk.Handle
}

func (f *failedSyncs) started(*simNode) { f.files = nil }

// afterTurn reads the completions of the turn, and its requests.
func (f *failedSyncs) afterTurn(n *simNode) {
	reqs := n.out.Disk
	for i := range n.inputs {
		if c := &n.inputs[i].Disk; c.Kind == disk.KindSync && inflight.IsFailedSync(c.Kind, c.Err) {
			f.files = append(f.files, c.Handle)
		}
	}
	for i := 0; i < len(reqs) && len(f.files) > 0; i++ {
		switch r := &reqs[i]; {
		case !slices.Contains(f.files, r.Handle):
		case r.Kind == disk.KindClose, r.Kind == disk.KindTruncate && r.Offset == 0: // all is written anew
			f.files = slices.DeleteFunc(f.files, func(h disk.Handle) bool { return h == r.Handle })
		case r.Kind == disk.KindSync:
			n.w.Fail(PropertyDurable, "%s repeats what has failed: %s", n.net.Name(), n.disk.Describe(r))
		}
	}
}
