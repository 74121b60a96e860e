package sim

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/simnet"
)

// injector makes an event of a plan happen.
type injector func(w *world, e *plan.Event)

// injectors has one injector for each kind of event in package plan, by its
// name.
var injectors = map[string]injector{
	"kill":       onNodes((*simNode).injectCrash),
	"power_loss": onNodes((*simNode).injectCrash),
	"crash_at":   onNodes((*simNode).injectCrashAt),
	"stop":       onNodes((*simNode).injectStop),
	"pause":      onNodes((*simNode).injectPause),

	"disk_slow":        onNodes((*simNode).injectDiskSlow),
	"slow_sync":        onNodes((*simNode).injectSlowSync),
	"disk_stall":       onNodes((*simNode).injectDiskStall),
	"sync_fail":        onNodes((*simNode).injectSyncFail),
	"write_fail":       onNodes((*simNode).injectWriteFail),
	"disk_full":        onNodes((*simNode).injectDiskFull),
	"descriptor_limit": onNodes((*simNode).injectDescriptorLimit),
	"sync_lie":         onNodes((*simNode).injectSyncLie),
	"bit_rot":          onNodes((*simNode).injectBitRot),
	"lose_file":        onNodes((*simNode).injectLoseFile),
	"misdirect_write":  onNodes((*simNode).injectMisdirectWrite),
	"read_fail":        onNodes((*simNode).injectReadFail),

	"wall_step":  onNodes((*simNode).injectWallStep),
	"clock_rate": onNodes((*simNode).injectClockRate),

	"cut":       onClient((*world).injectCut),
	"cut_all":   onNodes((*simNode).injectCutAll),
	"half_open": onClient((*world).injectHalfOpen),
	"partition": onClient((*world).injectPartition),
	"slow_link": onClient((*world).injectSlowLink),

	"split":        onNodes((*simNode).injectSplit),
	"slow_peers":   onNodes((*simNode).injectSlowPeers),
	"narrow_peers": onNodes((*simNode).injectNarrowPeers),
	"silent_node":  onNodes((*simNode).injectSilentNode),
	"handover":     onNodes((*simNode).injectHandover),
	"upgrade":      onNodes((*simNode).injectUpgrade),
	"segment_rot":  onNodes((*simNode).injectSegmentRot),
	"wipe":         onNodes((*simNode).injectWipe),
	"old_conns":    onNodes((*simNode).injectOldConns),
	"swap_dirs":    onNodes((*simNode).injectSwapDirs),
	"old_copy":     onNodes((*simNode).injectOldCopy),
	"twin":         onNodes((*simNode).injectTwin),

	"client_crash": onClient(func(_ *world, a actor, e *plan.Event) { a.crash(e.Span("for")) }),
	"client_leave": onClient(func(_ *world, a actor, e *plan.Event) { a.leaveGroup(e.Span("for")) }),
	"client_stall": onClient(func(w *world, a actor, e *plan.Event) { a.stall(w.now.Add(e.Span("for"))) }),

	"producer":      func(w *world, e *plan.Event) { w.startClient(e, newCoreClient) },
	"consumer":      func(w *world, e *plan.Event) { w.startClient(e, newCoreClient) },
	"raw_client":    func(w *world, e *plan.Event) { w.startClient(e, newRawClient) },
	"member":        func(w *world, e *plan.Event) { w.startClient(e, newRawClient) },
	"worker":        func(w *world, e *plan.Event) { w.startClient(e, newRawClient) },
	"publish":       assign,
	"raw_requests":  assign,
	"step":          assign,
	"hostile":       (*world).startHostile,
	"guest":         (*world).startGuest,
	"topic_churn":   func(w *world, e *plan.Event) { w.admin.churn(e) },
	"discard_topic": (*world).discardTopic,
	"replace_topic": (*world).replaceTopic,

	"redrive":       beginJob,
	"purge":         beginJob,
	"reset_group":   beginJob,
	"delete_group":  beginJob,
	"set":           func(w *world, e *plan.Event) { w.settings.begin(e) },
	"backup":        (*world).startBackup,
	"admin_queries": func(w *world, e *plan.Event) { w.queries.begin(e) },

	"expect_counters": (*world).expectCounters,
}

// checkInjectors returns an error unless every kind of event has an injector,
// and every injector a kind of event.
func checkInjectors(kinds []*plan.Kind, injectors map[string]injector) error {
	for _, k := range kinds {
		if injectors[k.Name] == nil {
			return fmt.Errorf("package sim has no injector for the event %s", k.Name)
		}
	}
	for name := range injectors { // order-free: any of them will do
		if !declared(kinds, name) {
			return fmt.Errorf("package plan does not declare the event %s, which has an injector", name)
		}
	}
	return nil
}

func declared(kinds []*plan.Kind, name string) bool {
	for _, k := range kinds {
		if k.Name == name {
			return true
		}
	}
	return false
}

// inject makes an event of the plan happen. After the fault phase none does.
func (w *world) inject(e *plan.Event) {
	if w.quiesced {
		return
	}
	w.record("event "+e.Kind.Name, e.Seed)
	if e.Kind.Fault() {
		w.faultCount++
	}
	w.showEvent(e)
	injectors[e.Kind.Name](w, e)
}

// onClient makes an injector that does nothing when the plan has no such
// client.
func onClient(f func(w *world, a actor, e *plan.Event)) injector {
	return func(w *world, e *plan.Event) {
		if a := w.client(e); a != nil && a.host() != nil {
			f(w, a, e)
		}
	}
}

func assign(w *world, e *plan.Event) {
	if a := w.client(e); a != nil {
		a.assign(e)
	}
}

func beginJob(w *world, e *plan.Event) { w.operator.begin(e) }

// startClient starts a client under the id that the event gives it, unless the
// id is taken.
func (w *world) startClient(e *plan.Event, start func(w *world, id int, e *plan.Event) actor) {
	id := int(e.Int("id"))
	for id >= len(w.clients) {
		w.clients = append(w.clients, absentClient{})
	}
	if _, free := w.clients[id].(absentClient); free {
		w.clients[id] = start(w, id, e)
	}
}

func (n *simNode) injectWallStep(e *plan.Event) {
	n.clock.StepWall(e.Span("by").Millis())
	n.wallSteps.add(e.Span("by"))
	if n.process != nil && !n.process.Ready() { // it may not have read its journal yet
		n.wallSteps.started(n)
	}
}

func (n *simNode) injectClockRate(e *plan.Event) {
	n.setClockRate(e.Int("rate"))
	if n.process != nil {
		n.deadline = n.clock.WorldAt(n.out.Deadline)
	}
}

func (w *world) injectCut(a actor, _ *plan.Event) { resetConns(a.host()) }

func (n *simNode) injectCutAll(*plan.Event) { resetConns(n.net) }

func resetConns(h *simnet.Host) {
	for _, id := range h.Conns() {
		h.Reset(id)
	}
}

func (w *world) injectHalfOpen(a actor, _ *plan.Event) { silenceConns(a.host()) }

func silenceConns(h *simnet.Host) {
	for _, id := range h.Conns() {
		h.Silence(id)
	}
}

func (w *world) injectPartition(a actor, e *plan.Event) {
	for _, n := range w.nodes {
		n.cutFrom(a.host(), e)
	}
}

// cutFrom lets no packet pass between the node and a host, as the event says.
func (n *simNode) cutFrom(h *simnet.Host, e *plan.Event) {
	w, dir := n.w, e.Word("dir")
	each := func(do func(from, to string)) {
		if dir != "from_node" {
			do(h.Name(), n.net.Name())
		}
		if dir != "to_node" {
			do(n.net.Name(), h.Name())
		}
	}
	each(w.net.Cut)
	w.after(e.Span("for"), func() { each(w.net.Heal) })
}

func (w *world) injectSlowLink(a actor, e *plan.Event) { w.slowLink(a.host(), e) }

// slowLink makes the links between a host and the nodes slow, as the event
// says.
func (w *world) slowLink(h *simnet.Host, e *plan.Event) {
	delay := e.Span("delay")
	w.changeLinks(h, e.Span("for"), simnet.Link{DelayMin: delay / 2, DelayMax: delay * 2, BytesPerSecond: 1 << 20})
}

// changeLinks sets the links between a host and the nodes for a span.
func (w *world) changeLinks(h *simnet.Host, span clock.Duration, l simnet.Link) {
	for _, n := range w.nodes {
		a, b := h.Name(), n.net.Name()
		w.net.SetLink(a, b, l)
		w.net.SetLink(b, a, l)
		w.endAfter(span, [2]string{min(a, b), max(a, b)}, func() {
			w.net.ResetLink(a, b)
			w.net.ResetLink(b, a)
		})
	}
}

// endAfter ends a fault after a span. what is a comparable value that names
// what the fault has changed. Of faults that change the same and overlap, only
// the last one to end calls undo.
func (w *world) endAfter(span clock.Duration, what any, undo func()) {
	w.lasting[what]++
	w.after(span, func() {
		if w.lasting[what]--; w.lasting[what] == 0 {
			undo()
		}
	})
}

// resetLink gives the links between a host and the nodes their usual delay
// again.
func (w *world) resetLink(h *simnet.Host) {
	for _, n := range w.nodes {
		if h != nil && h != n.net {
			w.net.ResetLink(h.Name(), n.net.Name())
			w.net.ResetLink(n.net.Name(), h.Name())
		}
	}
}
