package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// countdown is a crash that waits for a number of effects on the disk. It comes
// just before the last of them. By then the node has made all promises that
// rest on the effects before.
type countdown struct {
	crash
	window      string // in which effects count
	left, again int64
	second      bool
}

func (n *simNode) injectCrashAt(e *plan.Event) {
	c := countdown{window: e.Word("in"), left: e.Int("effect"), again: e.Int("again"),
		crash: crash{kind: simdisk.PowerLoss, down: e.Span("down"), why: "power_loss"}}
	switch e.Word("how") {
	case "kill":
		c.kind, c.why = simdisk.Kill, "kill"
	case "state":
		c.choose = simdisk.State(e.Int("state")).Chooser()
	}
	n.crashes.countdowns = append(n.crashes.countdowns, c)
	if c.window == "recovery" || c.window == "rewrite" {
		n.crash(crash{kind: simdisk.Kill, down: c.down, why: "kill"})
	}
}

// isEffect reports whether a request can change what a power loss leaves.
func isEffect(r *disk.Request) bool {
	switch r.Kind {
	case disk.KindRead, disk.KindList, disk.KindSpace, disk.KindClose:
		return false
	case disk.KindOpen:
		return r.Flags&disk.FlagCreate != 0
	}
	return true
}

// window names what the node is busy with, "" for nothing special.
func (n *simNode) window() string {
	switch rewrite, checkpoint := n.process.Storing(); {
	case rewrite:
		return "rewrite"
	case !n.process.Ready():
		return "recovery"
	case checkpoint:
		return "checkpoint"
	}
	return ""
}

// advanceDisk moves the disk to the present, or up to a crash that is due.
func (n *simNode) advanceDisk() {
	for len(n.crashes.countdowns) > 0 && n.process != nil && !n.swapped {
		r := n.disk.Due(n.w.now)
		if r == nil || isEffect(r) && n.countDown(r) {
			break
		}
		n.disk.Step()
	}
	n.disk.Advance(n.w.now)
}

// countDown counts an effect, and reports whether the node crashed before it.
func (n *simNode) countDown(r *disk.Request) bool {
	if f := n.w.options.beforeEffect; f != nil {
		f(n, r)
	}
	window, list, due := n.window(), n.crashes.countdowns, -1
	for i := range list {
		if c := &list[i]; c.window == "any" || c.window == window || c.window == "recovery" && window == "rewrite" {
			if c.left--; c.left <= 0 && due < 0 {
				due = i
			}
		}
	}
	if due < 0 {
		return false
	}
	c := list[due]
	list = slices.Delete(list, due, due+1)
	if c.again > 0 {
		list = append(list, countdown{window: c.window, left: c.again, second: true,
			crash: crash{kind: simdisk.PowerLoss, down: c.down, why: "power_loss"}})
	}
	n.crashes.countdowns = list
	switch {
	case c.choose != nil:
		n.w.coverage.Reach("sim.state_chosen")
	case window != "" && c.second:
		n.w.coverage.Reach("sim.second_crash_at_" + window)
	case window != "":
		n.w.coverage.Reach("sim.crash_at_" + window)
	}
	n.crash(c.crash)
	return true
}
