package plan

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// nodeWords name nodes: by their role when the event happens, or by their ids.
// "follower" and "third" are the next two voters after the leader.
// "victim" is the node whose disk has lost data, if there is one. "marked" has
// reached the mark that the event waited for, and is otherwise the leader.
// Beside a sole founder, the first two standbys stand for the other two nodes.
var nodeWords = append([]string{"leader", "follower", "third", "followers", "leader_and_follower", "all", "n1", "n2", "n3",
	"victim", "marked"},
	standbyWords...)

var nodeParam = Param{Name: "node", Unit: Word, Words: nodeWords, What: "the nodes of a cluster that are hit"}

// hittingNodes gives each kind the argument that says which nodes it hits.
func hittingNodes(kinds []*Kind) []*Kind {
	for _, k := range kinds {
		k.Args = append(slices.Clip(k.Args), nodeParam)
	}
	return kinds
}

var clusterKinds = hittingNodes([]*Kind{
	{Name: "split", About: Cluster, draw: (*generator).splits,
		What: "No packet passes between some nodes. Clients reach all of them.",
		Args: []Param{{Name: "from", Unit: Word, Words: nodeWords, Default: int64(slices.Index(nodeWords, "all")),
			What: "the nodes on the other side"}, direction, lasting(second)}},
	{Name: "slow_peers", About: Cluster, Args: []Param{packetDelay, lasting(second)}, draw: repeated((*generator).slowPeers, 3),
		What: "The network between a node and the others is slow."},
	{Name: "narrow_peers", About: Cluster, // drawSlow draws it
		What: "The links between a node and the others have little bandwidth.",
		Args: []Param{{Name: "rate", Unit: Bytes, Min: 1, Max: 1 << 40, Default: 1 << 20, What: "that each connection carries in a second"}, lasting(minute)}},
	{Name: "silent_node", About: Cluster, draw: repeated((*generator).silentNode, 1),
		What: "The connections of a node fall silent, and neither end notices."},
	{Name: "handover", About: Cluster, draw: repeated((*generator).handover, 4),
		What: "An operator asks a node to hand the lead over."},
	{Name: "upgrade", About: Cluster, Args: []Param{down}, draw: (*generator).upgrades,
		What: "A node stops, and starts with the newest format version. " +
			"Until then it had that of the knob format_version, or else the oldest that a cluster can have."},
	{Name: "segment_rot", About: Cluster, draw: repeated((*generator).segmentRot, 3),
		Args: []Param{{Name: "crosswise", Unit: Flag, Max: 1,
			What: "1: as soon as a segment has holes and is not compacted, a record rots on this node, and the next one on both others, which restart"}},
		What: "A bit flips in a segment that the other nodes have whole. It may hit all three."},
	{Name: "wipe", About: Cluster, Args: []Param{down}, draw: repeated((*generator).wipe, 2),
		What: "A node dies, and starts again with an empty disk."},
	{Name: "old_conns", About: Cluster, Args: []Param{lasting(10 * second)}, draw: repeated((*generator).oldConns, 1),
		What: "The connections of a node stand still while new ones work. Then they come alive."},
	{Name: "swap_dirs", About: Cluster, Args: []Param{lasting(second)}, draw: repeated((*generator).swapDirs, 1),
		What: "A node and the next one die, and start with each other's data directories for a while."},
	{Name: "old_copy", About: Cluster, Beyond: true, Args: []Param{lasting(5 * second)}, // DrawDense draws it
		What: "A node's directory is copied. Later the node dies, and starts from that copy, unless a node has joined since."},
	{Name: "twin", About: Cluster, // a scripted start draws it
		What: "A fourth machine runs with the id of a node.",
		Args: []Param{{Name: "copy", Unit: Flag, Max: 1, What: "1: with a copy of the node's directory; 0: with an empty one"}, lasting(5 * second)}},
})

// clusterStretch makes the plans of a cluster long: elections take seconds.
const clusterStretch = 3

// DrawCluster makes the random plan of a seed for three nodes. It has the
// events of Draw, each aimed at some of the nodes, and the faults that only a
// cluster can have. Or it is about elections alone, or about slow machines.
// Or it begins with a scenario, or is the plan of DrawDense. Some plans have
// standbys, begin with only one founder, or change their voters.
func DrawCluster(seed uint64) *Plan {
	if isDense(seed) {
		return DrawDense(seed)
	}
	return addVariety(drawCluster(seed))
}

func drawCluster(seed uint64) *Plan {
	if isDense(seed) {
		return DrawDense(seed)
	}
	if hasOpening(seed) {
		return drawOpening(seed, 3)
	}
	r := prng.New(seed)
	if r.Fork("voters").Bool(votersPermille) {
		return drawVoters(seed)
	}
	draw, finish, timeout := drawMixed, complete, pick(r.Fork("election timeout"), 700, 3000)
	switch {
	case r.Fork("slow").Bool(slowPermille):
		draw, timeout = drawSlow, 700
	case r.Fork("elections").Bool(electionsPermille):
		// Queues and workflows would take most of the run, and add no election.
		draw, finish = drawElections, addHealing
	}
	p := draw(seed)
	p.setKnob("election_timeout", timeout*millisecond)
	return addStandbys(finish(p))
}

// drawMixed makes a plan for three nodes with every kind of event.
func drawMixed(seed uint64) *Plan {
	p := draw(seed, clusterStretch, kinds)
	p.setKnob("nodes", 3)
	for i := range p.Events {
		e := &p.Events[i]
		if e.Kind.param("node") != nil && e.When != "" {
			e.Args = append(e.Args, hits("marked"))
		} else if e.Kind.param("node") != nil && e.Kind.Name != "upgrade" {
			e.Args = append(e.Args, num("node", prng.New(e.Seed).Fork("node").Weighted(9, 3, 3, 2, 2, 1)))
		}
		if e.Kind.Beyond { // such damage shows only after a restart
			g, r := generator{plan: p, kinds: kinds}, prng.New(e.Seed)
			g.add(r, e.At+clock.Duration(r.Range(0, 300*millisecond)), "power_loss", word("node", nodeWords, "victim"))
		}
	}
	if r := prng.New(seed).Fork("small disk"); r.Bool(smallDiskPermille) {
		(&generator{plan: p, kinds: kinds}).smallDisk(r)
	}
	p.sort()
	return p
}

// CheckNodes returns an error if the plan cannot be run with its number of
// nodes.
func (p *Plan) CheckNodes() error {
	isSmall := p.Knob("machine") != 0
	for i := range p.Events {
		if e := &p.Events[i]; e.Kind.Name != "queue" && isSmall != (e.Kind.Name == "act") {
			return fmt.Errorf("%q does not fit: act needs \"knob machine 1\", which allows only act and queue", e.String())
		}
	}
	switch nodes := p.Knob("nodes"); {
	case nodes == 2:
		return errors.New("knob nodes must be 1 or 3")
	case nodes+p.Knob("standbys") > machinesMax:
		return fmt.Errorf("the knobs nodes and standbys may add up to %d", machinesMax)
	}
	for i := range p.Events {
		if lacks := p.lacksFor(&p.Events[i]); lacks != "" {
			return fmt.Errorf("%q needs %s", p.Events[i].String(), lacks)
		}
	}
	return nil
}

// lacksFor describes the machines that the plan lacks for an event, or is "".
func (p *Plan) lacksFor(e *Event) string {
	name, hit := e.Kind.Name, "leader"
	for _, arg := range [...]string{"node", "standby"} {
		if e.Kind.param(arg) != nil {
			hit = e.Word(arg)
		}
	}
	standby, standbys := slices.Index(standbyWords, hit), int(p.Knob("standbys"))
	alone := p.Knob("nodes") == 1
	needsOthers := e.Kind.About == Cluster && name != "upgrade" || hit != "leader" || name == "set_voters"
	switch {
	case standby >= standbys:
		return fmt.Sprintf(`"knob standbys %d"`, standby+1)
	case (name == "accept_joins" || name == "wrong_dir") && (!alone || standbys == 0):
		return "one node with standbys"
	case needsOthers && alone && standbys == 0:
		return `a cluster: add "knob nodes 3"`
	case slices.Contains(pairedKinds, name) && (alone || standby >= 0):
		return "one of three founders"
	}
	return ""
}

func (g *generator) splits(r *prng.Rand) {
	for range r.Weighted(3, 2, 2, 1, 1, 1) {
		g.add(r, g.anytime(r), "split", num("from", r.Weighted(1, 1, 1, 0, 0, 5)), num("dir", r.Weighted(2, 1, 1)), forMillis(r, 100, pick(r, 2000, 6000, 15_000)))
	}
}

func (g *generator) slowPeers(r *prng.Rand) {
	g.add(r, g.anytime(r), "slow_peers", num("delay", clock.Duration(pick(r, 5, 50, 300))*clock.Millisecond), forMillis(r, 200, 8000))
}

// silentNode leaves plans with poison messages alone, see startPoisoned.
func (g *generator) silentNode(r *prng.Rand) {
	if !g.poisoned {
		g.add(r, g.anytime(r), "silent_node")
	}
}

// oldConns also leaves plans with poison messages alone.
func (g *generator) oldConns(r *prng.Rand) {
	if !g.poisoned {
		g.add(r, g.anytime(r), "old_conns", forMillis(r, 1000, pick(r, 6000, 30_000)))
	}
}

func (g *generator) swapDirs(r *prng.Rand) {
	g.add(r, g.anytime(r), "swap_dirs", forMillis(r, 1, 1500))
}

func (g *generator) wipe(r *prng.Rand) { g.add(r, g.anytime(r), "wipe", downTime(r)) }

func (g *generator) handover(r *prng.Rand) { g.add(r, g.anytime(r), "handover") }

// upgrades draws a rolling upgrade for one plan in five.
func (g *generator) upgrades(r *prng.Rand) {
	if !r.Bool(200) {
		return
	}
	for _, node := range [...]string{"n1", "n2", "n3"} {
		g.add(r, g.anytime(r), "upgrade", word("node", nodeWords, node), downTime(r))
	}
}

func (g *generator) segmentRot(r *prng.Rand) { g.add(r, g.anytime(r), "segment_rot") }
