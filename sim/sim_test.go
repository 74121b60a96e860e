package sim

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// Goal: seeds hold, and a run follows from its plan alone, also when the plan
// was written and read back.
func TestSeeds(t *testing.T) {
	testtime.CollectLess(t)
	last := testtime.Sample[uint64](1, 2)
	if testtime.IsSlow() {
		last = 5
	}
	for seed := uint64(1); seed <= last; seed++ {
		p := plan.Draw(seed)
		a := Run(p, Options{})
		if a.Status != Held {
			t.Errorf("seed %d: %s at %d: %s", seed, a.Property, a.At, a.What)
		}
		again, err := plan.Parse(p.String())
		if err != nil {
			t.Fatal(err)
		}
		if b := Run(again, Options{KeepHashes: true, Trace: func(string) {}}); a.Hash != b.Hash || a.Events != b.Events {
			t.Errorf("seed %d: two runs differ: %x after %d events, %x after %d", seed, a.Hash, a.Events, b.Hash, b.Events)
		}
	}
}

// Goal: there is one injector for each kind of event. A kind without an
// injector is refused, and so is an injector without a kind.
func TestInjectors(t *testing.T) {
	if err := checkInjectors(plan.Kinds(), injectors); err != nil {
		t.Error(err)
	}
	kinds := []*plan.Kind{{Name: "kill"}, {Name: "stop"}}
	inject := onNodes(injectCrash)
	for _, c := range []struct {
		injectors map[string]injector
		want      string
	}{
		{map[string]injector{"kill": inject, "stop": inject}, ""},
		{map[string]injector{"kill": inject}, "no injector for the event stop"},
		{map[string]injector{"kill": inject, "stop": inject, "pause": inject}, "does not declare the event pause"},
	} {
		err := checkInjectors(kinds, c.injectors)
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%v, wanted %q", err, c.want)
		}
	}
}

// Goal: the words that plans have for areas, disk triggers and queues mean
// something here.
func TestWords(t *testing.T) {
	for _, k := range plan.Kinds() {
		for _, a := range k.Args {
			for i, word := range a.Words {
				switch {
				case a.Name == "area" && areaPrefixes[word] == "":
					t.Errorf("%s: there is no area %s", k.Name, word)
				case (a.Name == "on" || a.Name == "power_loss_on") && i > 0 && triggerFor(word) == nil:
					t.Errorf("%s: there is no disk trigger %s", k.Name, word)
				}
			}
		}
	}
}

// runWith runs a plan with one more thing that happens at an instant.
func runWith(t *testing.T, text string, at clock.Duration, do func(w *world)) *Result {
	t.Helper()
	p, err := plan.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(p, Options{})
	w.At(clock.Instant(at), func() { do(w) })
	w.runUntil(clock.Instant(p.End), func() bool { return w.Quiesced })
	w.finish()
	return w.result()
}

// Goal: a fault waits for the first mark after its time, and then hits the node
// that has reached it, once.
func TestFaultOnMark(t *testing.T) {
	const text = `mortarmq-plan 2
end 9s
knob nodes 3
topic t 1
at 0 kill when=node.low_space
at 4s kill when=node.drain after=1s node=marked
at 4s kill when=replica.epoch_started
at 5s stop node=third
at 7s stop node=follower
`
	r := runWith(t, text, 6500*clock.Millisecond, func(w *world) {
		if n := w.nodesNamed("third")[0]; n.incarnation != 3 || n.lastDown != "kill" {
			t.Errorf("the third node has started %d times, last after %q", n.incarnation, n.lastDown)
		}
	})
	if r.Status != Held || r.Faults != 3 {
		t.Fatalf("%v after %d faults: %s", r.Status, r.Faults, r.What)
	}
}

// Goal: damage that no fault of the plan accounts for is not waived. The run
// breaks, though the node names the damage and refuses as it should.
func TestDamageWithoutFault(t *testing.T) {
	const text = `mortarmq-plan 2
seed 1
end 3s
knob checkpoint_every 1m
knob checkpoint_bytes 16M
topic t 1
at 0 producer id=0 topic=0 seed=1
at 100ms publish client=0 n=100 size=100 gap=1ms seed=2
at 2s kill down=10ms seed=3
`
	r := runWith(t, text, 1500*clock.Millisecond, func(w *world) {
		c := w.leader.journal.claims[len(w.leader.journal.claims)/2]
		w.leader.disk.Rot(c.path, c.offset+c.bytes/2, []byte{4})
	})
	if r.Status != Broke || r.Property != PropertyAvailability {
		t.Fatalf("%v %s %s", r.Status, r.Property, r.What)
	}
}

// Goal: a loss that the disk model does not account for is found: a client was
// told that its message is safe, and no durable write holds it.
func TestForgottenWithoutFault(t *testing.T) {
	const text = `mortarmq-plan 2
seed 1
end 3s
topic t 1
at 0 producer id=0 topic=0 seed=1
at 100ms publish client=0 n=200 size=100 gap=5ms seed=2
`
	r := runWith(t, text, 500*clock.Millisecond, func(w *world) { w.leader.disk.LieSyncs(-1) })
	if r.Status != Broke || r.Property != PropertyDurable {
		t.Fatalf("%v %s %s", r.Status, r.Property, r.What)
	}
}

// Goal: a panic anywhere in a run is a finding, so that a campaign goes on.
func TestPanicOfSimulator(t *testing.T) {
	inject := injectors["producer"]
	defer func() { injectors["producer"] = inject }()
	injectors["producer"] = func(*world, *plan.Event) { panic("a bug") }
	p, err := plan.Parse("mortarmq-plan 2\nend 1s\ntopic t 1\nat 0 producer id=0 topic=0")
	if err != nil {
		t.Fatal(err)
	}
	if r := Run(p, Options{}); r.Property != PropertyPanic {
		t.Fatalf("%v: %s", r.Status, r.What)
	}
}
