package sim

import (
	"go/ast"
	"go/parser"
	gotoken "go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/sim/plan"
)

// byUnitTest has the marks that a test outside the simulator demands.
var byUnitTest = []struct{ mark, file, test string }{
	{"catchup.pin_expired", "node/catchup_test.go", "TestCatchUpPinEnds"},
	{"catchup.pin_lost_to_full_disk", "node/catchup_test.go", "TestCatchUpPinEnds"},
	{"catchup.resumed", "node/catchup_test.go", "TestCatchUpLeaderChanges"},
	{"catchup.segment_reused", "node/standby_test.go", "TestInterruptedCopyReusesSyncedSegments"},
	{"catchup.source_damaged", "node/catchup_test.go", "TestCatchUpRot"},
	{"node.full_follower_needed", "node/permit_test.go", "TestFullFollowerMakesMajority"},
	{"node.version_raised", "node/versions_test.go", "TestVersionIsRaised"},
	{"repair.failed", "node/repair_test.go", "TestRepairBesideLoss"},
	{"repair.shared_tails", "node/repair_test.go", "TestRepairSharedTails"},
	{"store.compaction_lacks_room", "node/holes_test.go", "TestCompactionWaitsForRoom"},
}

// composedMarks returns the marks of each call of Reach whose argument is no
// literal.
func composedMarks() map[string][]string {
	each := func(pattern string, words ...string) (marks []string) {
		for _, word := range words {
			marks = append(marks, strings.Replace(pattern, "*", word, 1))
		}
		return marks
	}
	var triggers, settings []string
	for _, s := range settingArgs { // order-free: a set
		settings = append(settings, s.String())
	}
	for _, t := range diskTriggers {
		triggers = append(triggers, t.word)
	}
	return map[string][]string{
		`"sim.crash_on_" + n.crashes.trigger.word`: each("sim.crash_on_*", triggers...),
		`"sim.crash_at_" + window`:                 each("sim.crash_at_*", "recovery", "rewrite", "checkpoint"),
		`"sim.second_crash_at_" + window`:          each("sim.second_crash_at_*", "recovery", "rewrite", "checkpoint"),
		`"sim.rot_in_" + place`:                    each("sim.rot_in_*", "last_entry", "sealed_segment", "snapshot"),
		`"sim." + j.kind`:                          each("sim.*", "purge", "reset_group", "delete_group"),
		`"sim." + j.kind + "_cut_off"`:             each("sim.*_cut_off", "redrive", "purge", "reset_group", "delete_group"),
		`"sim.set_" + s.String()`:                  each("sim.set_*", settings...),
		`"sim.kept_" + s.String()`:                 each("sim.kept_*", settings...),
		`unfitState`:                               each("node.*_leader_hands_over", "full", "damaged", "slow", "hung"),
		`what + "_stalled"`:                        each("node.*_stalled", "journal", "segment_or_checkpoint"),
		`what + "_without_descriptor"`:             each("node.*_without_descriptor", "journal", "segment_or_checkpoint"),
		`"checkpoint." + n.op.Kind.String()`: each("checkpoint.*", "publish", "deliver", "ack", "nack", "dead_letter", "defer", "join", "leave",
			"expire", "revoked", "redrive", "purge", "set", "group_reset", "group_delete", "topic_delete"),
		// These count whatever comes by. Not every code can reach a client.
		`"code." + code.String()`: {"code.SEQ_GAP"},
		`"fault." + e.Kind.Name`:  {"fault.handover"},
		`"when." + e.When`:        {"when.node.checkpoint"},
	}
}

// Goal: every mark in the source is demanded by TestCoverage, by a scenario or
// by a unit test. Those fail if they do not reach it, so this one runs nothing.
func TestMarks(t *testing.T) {
	demanded, composed := demandedMarks(t), composedMarks()
	found := map[string]bool{}
	eachReach(t, func(place, argument string) {
		marks := composed[argument]
		if mark, err := strconv.Unquote(argument); err == nil {
			marks = []string{mark}
		}
		if marks == nil {
			t.Errorf("%s: add the marks of %s to composedMarks", place, argument)
		}
		for _, mark := range marks {
			if found[mark] = true; !slices.Contains(demanded, mark) {
				t.Errorf("%s: nothing must reach %s: add it to a scenario as \"reach\", to statesWanted, or to byUnitTest", place, mark)
			}
		}
	})
	for seed := range uint64(200) {
		for _, e := range plan.DrawCluster(seed).Events {
			if e.When != "" && !found[e.When] {
				t.Fatalf("random plans wait for %s, which is not in the source", e.When)
			}
		}
	}
	for _, mark := range demanded {
		if !found[mark] && !strings.HasPrefix(mark, "code.") && !strings.HasPrefix(mark, "fault.") && !strings.HasPrefix(mark, waivedPrefix) {
			t.Errorf("%s is demanded, and is neither in the source nor in composedMarks", mark)
		}
	}
	t.Logf("%d marks", len(found))
}

func demandedMarks(t *testing.T) []string {
	marks := slices.Concat(statesWanted, clusterStatesWanted, queueStatesWanted)
	files, _ := filepath.Glob("../scenarios/*.txt")
	openings, _ := filepath.Glob("plan/openings/*.txt")
	for _, file := range append(files, openings...) {
		p, err := plan.Parse(sourceOf(t, file))
		if err != nil {
			t.Fatal(file, err)
		}
		if p.Expect == plan.ExpectHeld || p.Expect == plan.ExpectRefused { // a run that breaks need reach nothing
			marks = append(marks, p.Reach...)
		}
	}
	for _, u := range byUnitTest {
		_, body, _ := strings.Cut(sourceOf(t, "../"+u.file), "\nfunc "+u.test+"(")
		if body, _, _ = strings.Cut(body, "\n}"); !strings.Contains(body, strconv.Quote(u.mark)) {
			t.Errorf("%s has no %s that names %s", u.file, u.test, u.mark)
		}
		marks = append(marks, u.mark)
	}
	return marks
}

// eachReach visits the calls of Reach in the module, except those in tests.
func eachReach(t *testing.T, visit func(place, argument string)) {
	set := gotoken.NewFileSet()
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != ".." && strings.HasPrefix(d.Name(), ".") {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || !strings.Contains(sourceOf(t, path), ".Reach(") {
			return nil
		}
		file, err := parser.ParseFile(set, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(file) {
			if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 1 && strings.HasSuffix(types.ExprString(call.Fun), ".Reach") {
				visit(set.Position(call.Pos()).String(), types.ExprString(call.Args[0]))
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func sourceOf(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
