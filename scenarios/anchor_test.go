package scenarios

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/planted/overlay"
)

// unanchored are old scenarios that reach no mark of their subject. They still
// run, but may no longer test what their comments say. Add none.
var unanchored = []string{
	"batch_closed_while_applying",
	"caller_joins_in_an_outage",
	"cancelled_child_is_rejected",
	"checkpoint_before_first_op",
	"cluster_copy_makes_majority",
	"cluster_credit_set_refused",
	"cluster_cut_before_written",
	"cluster_epoch_of_one_turn",
	"cluster_expire_behind_a_pause",
	"cluster_group_held_twice",
	"cluster_journal_stall_defers_expiry",
	"cluster_only_delivery_lost",
	"cluster_pre_vote_after_promise",
	"cluster_read_waits_for_open",
	"cluster_same_leader_after_power_loss",
	"cluster_suspect_runs_over_handovers",
	"cluster_wall_step_before_repair",
	"epoch_whose_sync_failed",
	"large_write_while_journal_file_grows",
	"nack_delay_over_wall_step",
	"new_owner_loads_partition",
	"renewals_wait_in_a_stall",
	"signal_after_failures",
	"stop_after_a_long_pause",
	"suspects_after_partition",
	"unsettled_limit_reached",
}

// Goal: a scenario fails when it stops testing its subject, because it must
// reach a state or catch a planted bug.
func TestScenariosAreAnchored(t *testing.T) {
	bugs, err := overlay.Checkout("..").Bugs()
	if err != nil {
		t.Fatal(err)
	}
	var withBug []string
	for _, b := range bugs {
		withBug = append(withBug, b.Scenarios...)
	}
	isAnchored := func(name string) bool { return len(load(t, name).Reach) > 0 || slices.Contains(withBug, name) }

	files, _ := filepath.Glob("*.txt") // the pattern is valid
	for _, file := range files {
		if name := strings.TrimSuffix(file, ".txt"); !isAnchored(name) && !slices.Contains(unanchored, name) {
			t.Errorf(`%s needs a line "reach STATE", or a bug in sim/planted that lists it under "scenarios"`, file)
		}
	}
	for _, name := range unanchored {
		if isAnchored(name) {
			t.Errorf("%s is anchored: remove it from the list unanchored", name)
		}
	}
}
