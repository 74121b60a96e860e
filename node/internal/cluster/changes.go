package cluster

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// changes is the leader's part in changing the membership (membership.md,
// "Changes"). Operators invite, promote, demote and remove nodes. By itself the
// leader only records the founders, adds an invited node that has come, and
// follows a member to a new address.
type changes struct {
	checkAt    clock.Instant
	probeAt    clock.Instant
	barrierAt  clock.Instant
	reached    quorum.Set    // at their advertised addresses, since their links opened
	handoverAt clock.Instant // from then on a departing leader may hand over
}

const (
	// checkEvery spares most turns the search for a change.
	checkEvery = 100 * clock.Millisecond
	// barrierEvery is how often an idle leader commits an op for a learner.
	barrierEvery = clock.Second
	// waitsForEver is above any restart_wait_ms but never.
	waitsForEver = 365 * 24 * clock.Hour
)

// tick proposes the next change that needs no operator. It needs no timer: a
// node that waits for one keeps sending messages.
func (g *changes) tick(c *replicated) {
	now := c.node.Now()
	if !c.node.Accepts() {
		g.handoverAt = now.Add(leadsAtLeast)
	}
	m, settled := c.node.Replica().Membership()
	if now < g.checkAt || !settled || !c.node.Accepts() {
		return
	}
	g.checkAt = now.Add(checkEvery)
	g.helpLearners(c)
	if c.node.View().Settings().Version < feature.Membership {
		return
	}
	if !m.IsRecorded() {
		g.recordFounders(c, m)
		return
	}

	for _, n := range m.Nodes {
		peerIndex := c.roster.Index(n.ID)
		if n.Role == membership.Invited {
			g.probe(c, peerIndex)
			if g.obstacle(c, peerIndex) == "" {
				g.add(c, m, n)
				return
			}
			continue
		}
		moved := c.withAddresses(n)
		if moved == n {
			continue
		}
		// A process that only has a link may be a second one with that id, and
		// a mistyped address must not replace one that works.
		g.probe(c, peerIndex)
		if peerIndex == c.self || c.watches[peerIndex].follows && g.reached.Has(peerIndex) {
			g.change(c, m, moved, "has a new address")
			return
		}
	}
	if m.BeganAlone && c.others() == 0 {
		c.node.Store().SetJoins(membership.AcceptsJoins) // it may run without join again
	}
}

// helpLearners extends an idle log if a learner has all of it. An entry that is
// committed without the learner lets it recover while another member is down.
func (g *changes) helpLearners(c *replicated) {
	r, now := c.node.Replica(), c.node.Now()
	waits := false
	for peerIndex := range (c.others() & c.up).All() {
		p := r.Progress(peerIndex)
		waits = waits || p.Learner && p.Flushed == r.Last()
	}
	if waits && now < g.barrierAt {
		return // it is about to hear all members, most likely
	}
	g.barrierAt = now.Add(barrierEvery)
	if waits {
		host.ExtendLog(c.node)
	}
}

// recordFounders proposes the first membership of a history.
func (g *changes) recordFounders(c *replicated, founders *membership.Membership) {
	m := &membership.Membership{Identity: c.roster.Identity, BeganAlone: founders.BeganAlone, Revision: 1, Epoch: uint32(c.node.Epoch())}
	for _, n := range founders.Nodes {
		m.Nodes = append(m.Nodes, c.withAddresses(n))
	}
	g.propose(c, m)
}

// withAddresses returns n with those of its present addresses that can lead
// other machines to it.
func (c *replicated) withAddresses(n membership.Node) membership.Node {
	p := c.peer(c.roster.Index(n.ID))
	if c.config.mayRecord(p.Addr) {
		n.Addr = p.Addr
	}
	if c.config.mayRecord(p.ClientAddr) {
		n.ClientAddr = p.ClientAddr
	}
	return n
}

// probe dials a node at its advertised address. Its link does not show
// that the address works, because the node may have opened that itself.
func (g *changes) probe(c *replicated, peerIndex int) {
	now, addr := c.node.Now(), c.peer(peerIndex).Addr
	isDue := now >= g.probeAt.Add(probeEvery) || now == g.probeAt
	if isDue && c.up.Has(peerIndex) && !g.reached.Has(peerIndex) && c.config.mayRecord(addr) {
		g.probeAt = now
		c.plane.Probe(addr)
	}
}

// onFound notes that a node has answered a probe of an address.
func (g *changes) onFound(c *replicated, peerIndex int, addr string) {
	if addr == c.peer(peerIndex).Addr {
		g.reached = g.reached.With(peerIndex)
		g.checkAt = 0
	}
}

// onLink is called when the link to a peer opens or closes.
func (g *changes) onLink(peerIndex int) { g.reached = g.reached.Without(peerIndex) }

// obstacle says why an invited node cannot be added yet, or returns "".
func (g *changes) obstacle(c *replicated, peerIndex int) string {
	p, version := c.peer(peerIndex), c.node.View().Settings().Version
	known := c.versions.known[peerIndex]
	switch refusal := c.watches[peerIndex].refusal; {
	case known != 0 && known < uint16(version):
		return fmt.Sprintf("uses format versions up to %d, and the log has %d: upgrade it, or remove its key format_version", known, version)
	case !c.up.Has(peerIndex) && refusal != "":
		return "is not connected: " + refusal + "; check its key advertise, and that its key join names a member"
	case !c.up.Has(peerIndex):
		return fmt.Sprintf("is not connected: start it with an empty directory, --node-id %d and --join with the address of a member", p.ID)
	case !g.reached.Has(peerIndex) || !c.config.mayRecord(p.Addr):
		return fmt.Sprintf("has not been reached at %q: if this lasts, correct its key advertise", p.Addr)
	case c.config.foundsAlone():
		return "waits, because " + textFoundsAlone
	}
	return ""
}

// progressOf says what an invited node waits for.
func (g *changes) progressOf(c *replicated, peerIndex int) string {
	return cmp.Or(g.obstacle(c, peerIndex), "is being added")
}

const textFoundsAlone = "the leader would found a second cluster if it lost its directory: " +
	"first name another node in its key join, or restart it with bootstrap=false"

// add makes an invited node a standby.
func (g *changes) add(c *replicated, m *membership.Membership, n membership.Node) {
	// The superblock comes first. Otherwise a crash could leave a directory
	// that has a standby, and yet starts as a single node.
	if m.BeganAlone && !c.node.Store().SetJoins(membership.Joined) {
		g.checkAt = 0
		return
	}
	c.node.Coverage().Reach("node.standby_added")
	n.Role = membership.Standby
	g.change(c, m, c.withAddresses(n), "joins as a standby")
}

// change proposes the membership in which n replaces the node with its id.
func (g *changes) change(c *replicated, m *membership.Membership, n membership.Node, what string) wire.Code {
	c.node.Logf(host.Info, "membership %d: node %d %s", m.Revision+1, n.ID, what)
	return g.propose(c, m.With(n, uint32(c.node.Epoch())))
}

func (g *changes) propose(c *replicated, m *membership.Membership) wire.Code {
	g.checkAt = 0
	return c.node.Propose(&op.Op{Kind: op.KindMembership, Name: m.Append(nil)}, session.Ref{})
}

// execute executes QueryMembership. It returns false until the change is
// committed or refused.
func (g *changes) execute(c *replicated, q *Request, a *inspect.Answer) bool {
	m, settled := c.node.Replica().Membership()
	version := c.node.View().Settings().Version
	if q.Membership.Join != nil {
		c.config.Join = q.Membership.Join
	}
	switch {
	case q.proposedIn != 0 && (q.proposedIn != c.node.Epoch() || c.majority.refusing != wire.CodeOK):
		a.Refuse(wire.CodeQuorumLost, "the leader has lost its majority, and the change may or may not take effect: run the command again")
	case q.proposedIn != 0:
		// This also waits for a later change, because the answer shows the
		// membership that is in force.
		return settled
	case c.majority.refusing != wire.CodeOK:
		a.Refuse(c.majority.refusing, "")
	case !c.node.Accepts():
		a.Refuse(c.NotServing())
	case version < feature.Membership:
		a.Refuse(wire.CodeUnsupportedVersion, fmt.Sprintf("changes of the membership need format version %d, and the log has %d: "+
			"upgrade all nodes, and remove the key format_version", feature.Membership, version))
	case !settled || !m.IsRecorded():
		q.Wait.Next = c.node.Now().Add(checkEvery)
		return false
	case q.Membership.Voters != nil:
		return q.step.advance(c, m, q, a)
	default:
		return g.inviteOrRemove(c, m, q.Membership.Node, q, a)
	}
	return true
}

// inviteOrRemove proposes an operator's change of a node. It returns true if
// the answer is known without that.
func (g *changes) inviteOrRemove(c *replicated, m *membership.Membership, id uint16, q *Request, a *inspect.Answer) bool {
	want := &q.Membership
	n, what := membership.Node{ID: id, Role: membership.Invited}, "may join"
	if want.Remove {
		n.Role, what = membership.None, "is removed"
	}
	if isAbsent := m.Node(id).Role == membership.None; isAbsent == want.Remove {
		return true // an earlier request has done it
	}
	if code, text := c.refusalOf(want, m, id); code != wire.CodeOK {
		a.Refuse(code, text)
		return true
	}
	return g.changeFor(c, m, n, what, q, a)
}

// changeFor is change for a request, which then waits for the commit. It
// returns true if a has a refusal instead.
func (g *changes) changeFor(c *replicated, m *membership.Membership, n membership.Node, what string, q *Request, a *inspect.Answer) bool {
	if code := g.change(c, m, n, what); code != wire.CodeOK {
		a.Refuse(code, "")
		return true
	}
	q.proposedIn = c.node.Epoch()
	return false
}

func textTooManyNodes(nodes int) string {
	return fmt.Sprintf("a cluster has at most %d nodes, including invited ones, and this would make %d: first remove a standby with mortarmq nodes remove; "+
		"five voters move to new machines in two rounds, three and then two", membership.NodesMax, nodes)
}

// refusalOf returns why a node is not invited or removed, or CodeOK.
func (c *replicated) refusalOf(want *membership.Change, m *membership.Membership, id uint16) (wire.Code, string) {
	switch {
	case id == 0:
		return wire.CodeMalformedPayload, "node ids begin with 1"
	case want.Revision != 0 && want.Revision != m.Revision:
		return wire.CodeMutationFenced, fmt.Sprintf("the change is for revision %d of the membership, which now has %d: "+
			"see mortarmq nodes list, and try again", want.Revision, m.Revision)
	case m.Node(id).Role == membership.Voter:
		return wire.CodeMalformedPayload, fmt.Sprintf("node %d is a voter, and only a standby can be removed: "+
			"first name the other voters in mortarmq voters set", id)
	case want.Remove:
		// The other refusals are about a further node.
	case len(m.Nodes) == membership.NodesMax:
		return wire.CodeQuotaExceeded, textTooManyNodes(len(m.Nodes) + 1)
	case c.config.foundsAlone():
		return wire.CodeMalformedPayload, textFoundsAlone
	case c.config.RestartWait >= waitsForEver && !want.Force:
		return wire.CodeMalformedPayload, "restart_wait_ms is never, so no node could restart while the standby is down: set a time, or use --force"
	}
	return wire.CodeOK, ""
}
