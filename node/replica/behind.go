package replica

import "github.com/mortarmq/mortarmq/node/op"

// KeepFrom returns the lowest entry that another node may ask for. A follower
// has it from the leader, because it may lead next. It is 1 as long as nothing
// is known of a node.
func (r *Replica) KeepFrom() op.Number { return r.everywhere + 1 }

// noteApplied records how far p has applied the log.
func (r *Replica) noteApplied(p *peer, n op.Number) {
	p.has = n
	for i := range r.config.Nodes {
		if i != r.config.Self {
			n = min(n, r.peers[i].has)
		}
	}
	r.everywhere = n
}
