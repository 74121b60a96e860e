package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// failedSyncs are the open files whose sync a process has seen fail. The kernel
// has forgotten what that was to write, so another sync would succeed without
// it. The loss would show only if the power failed before the next start.
type failedSyncs []disk.Handle

// check reads the completions of a turn that the node has survived, and its
// requests.
func (f *failedSyncs) check(n *simNode, reqs []disk.Request) {
	for i := range n.inputs {
		if c := &n.inputs[i].Disk; c.Kind == disk.KindSync && inflight.IsFailedSync(c.Kind, c.Err) {
			*f = append(*f, c.Handle)
		}
	}
	for i := 0; i < len(reqs) && len(*f) > 0; i++ {
		switch r := &reqs[i]; {
		case !slices.Contains(*f, r.Handle):
		case r.Kind == disk.KindClose, r.Kind == disk.KindTruncate && r.Offset == 0: // all is written anew
			*f = slices.DeleteFunc(*f, func(h disk.Handle) bool { return h == r.Handle })
		case r.Kind == disk.KindSync:
			n.w.fail(PropertyDurable, "%s repeats what has failed: %s", n.net.Name(), n.disk.Describe(r))
		}
	}
}
