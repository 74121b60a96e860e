//go:build faults

package replica

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/internal/planted/overlay"
)

func TestMain(m *testing.M) {
	overlay.RerunTests()
	m.Run()
}

// foundWithin is how many random cases a planted bug may survive.
const foundWithin = 1000

// Goal: the cases of lost data, or the random ones, find every planted bug that
// is called replica_*.
func TestPlanted(t *testing.T) {
	bugs, err := overlay.Checkout("../..").Bugs()
	if err != nil {
		t.Fatal(err)
	}
	tried := 0
	for _, b := range bugs {
		if strings.HasPrefix(b.Name, "replica_") {
			tried++
			t.Run(b.Name, func(t *testing.T) { findPlanted(t, b.Name) })
		}
	}
	if tried < 15 {
		t.Fatalf("only %d bugs", tried)
	}
}

func findPlanted(t *testing.T, name string) {
	if err := fault.Plant(name); err != nil {
		t.Fatal(err)
	}
	defer fault.Pull(name)
	for _, loss := range lossCases {
		if what := runSeed(0, func(t *rapid.T, f failer) { loss.run(f, rapid.Uint64().Draw(t, "seed")) }); what != "" {
			t.Logf("%s: %s", loss.name, what)
			return
		}
	}
	for n := range foundWithin {
		if what := runSeed(n, func(t *rapid.T, f failer) { randomCase(t, f, nil) }); what != "" {
			t.Logf("case %d: %s", n+1, what)
			return
		}
	}
	t.Fatalf("%d cases hold", foundWithin)
}

// broken is what a failed check panics with, where a case may fail.
type broken string

type panics struct{}

func (panics) Helper()                           {}
func (panics) Fatalf(format string, args ...any) { panic(broken(fmt.Sprintf(format, args...))) }

// runSeed runs the case that run draws from seed. It returns what broke, or "".
func runSeed(seed int, run func(t *rapid.T, f failer)) string {
	return rapid.Custom(func(t *rapid.T) (what string) {
		defer func() {
			switch p := recover().(type) {
			case nil:
			case broken:
				what = string(p)
			case string: // an invariant that the replica or the disk asserts
				what = p
			case error:
				what = p.Error()
			default: // rapid's own
				panic(p)
			}
		}()
		run(t, panics{})
		return ""
	}).Example(seed)
}
