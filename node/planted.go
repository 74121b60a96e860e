package node

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
)

// planted is the state of planted bugs. It stays empty in production.
type planted struct {
	early   *op.Builder
	delayed []net.Request
}

// applyEarly is the planted bug apply_before_commit, for tests of the
// simulator: it applies and answers in this turn what the last turn gave to the
// journal, whether it is synced or not.
func (p *planted) applyEarly(n *Node) {
	b := p.early
	if b == nil {
		return
	}
	p.early = nil
	for i := range b.Entries() {
		e := b.Entry(i)
		n.apply(&e)
	}
}

// dawdleTime is how long a start takes at least with the planted bug
// start_dawdles.
const dawdleTime = 3 * clock.Second

// dawdles reports whether the planted bug start_dawdles keeps the node from
// beginning its epoch.
func (p *planted) dawdles(n *Node) bool {
	return fault.On("start_dawdles") && n.phase == host.Following && n.now.Mono < n.startedAt.Mono.Add(dawdleTime)
}

// delayEffects is the planted bug effects_next_turn: what a turn sends leaves
// with the next one, which comes at once.
func (p *planted) delayEffects(n *Node) {
	now := n.out.Net
	n.out.Net, p.delayed = p.delayed, nil
	for _, r := range now {
		r.Data = slices.Clone(r.Data)
		p.delayed = append(p.delayed, r)
	}
	if len(p.delayed) > 0 {
		n.out.Deadline = n.now.Mono
	}
}
