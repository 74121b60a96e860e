//go:build faults

package scenarios

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/mortarmq/mortarmq/sim"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// TestMain lets this binary run a scenario with a planted bug. Each bug needs a
// process of its own, because it cannot be switched off.
func TestMain(m *testing.M) {
	if bug := os.Getenv("SCENARIO_PLANTED"); bug != "" {
		os.Exit(replay(bug, os.Getenv("SCENARIO")))
	}
	os.Exit(m.Run())
}

// replay plants a bug, runs a scenario, and prints what broke.
func replay(bug, name string) int {
	text, err := os.ReadFile(name + ".txt")
	if err == nil {
		err = sim.Plant(bug)
	}
	if err != nil {
		fmt.Println(err)
		return 2
	}
	p, err := plan.Parse(string(text))
	if err != nil {
		fmt.Println(err)
		return 2
	}
	r := sim.Run(p, sim.Options{})
	fmt.Println(r.Property, r.What)
	return int(sim.Verdict(p, r))
}

// Goal: each of these scenarios breaks when the broker has the bug that the
// scenario is about.
func TestScenariosSee(t *testing.T) {
	for _, c := range []struct{ scenario, bug string }{
		{"ack_above_and_late", "ack_floor_off_by_one"},
		{"all_members_die_and_rejoin", "vanished_member_kept"},
		{"backup_beside_retention", "backup_of_last_checkpoint"},
		{"backup_beside_retention", "backup_pin_stays"},
		{"move_waits_for_handler", "move_does_not_wait"},
		{"cluster_members_resume", "epoch_start_keeps_nobody"},
		{"cluster_members_resume", "resumed_without_renewal"},
		{"member_resumes_too_late", "hold_frees_busy_partitions"},
		{"member_resumes_too_late", "grace_without_end"},
		{"jobs_over_long_downtime", "outage_is_no_pause"},
		{"poison_job_among_others", "job_never_suspect"},
		{"jobs_redriven_over_crashes", "moved_job_stays"},
		{"cluster_jobs_redriven", "moved_job_stays"},
		{"retry_ids_outlast_the_window", "retry_id_has_topic_window"},
		{"retry_ids_outlast_the_window", "retry_id_needs_room"},
		{"worker_idle_only_without_jobs", "idle_after_check"},
		{"lease_shortened_by_extend", "extend_sets_no_timer"},
		{"journal_full_and_idle", "full_journal_stays_full"},
		{"sync_without_space", "full_sync_repeated"},
		{"cluster_lying_follower", "liar_never_counts"},
		{"checkpoint_of_small_pieces", "small_piece_wakes_nobody"},
		{"cluster_full_follower_and_lost_disk", "drop_without_third"},
		{"cluster_follower_full_retention", "dropped_node_votes"},
		{"cluster_rot_on_all_nodes", "repair_only_from_whole_nodes"},
		{"cluster_rolling_upgrade", "segment_size_of_each_node"},
		{"cluster_lying_leader_and_laggard", "restarted_majority_elects"},
		{"cluster_lie_and_deposed_leader", "restarted_follower_counts"},
		{"cluster_lie_and_one_link_down", "ahead_node_ignored"},
		{"cluster_slow_voter", "late_vote_dropped"},
		{"cluster_leader_disk_hangs_idle", "only_own_write_timed"},
		{"cluster_slow_leader", "slow_leader_stays"},
		{"cluster_large_entry_narrow_links", "only_whole_messages_heard"},
		{"cluster_checkpoint_behind_own_log", "catchup_over_newer_log"},
		{"cluster_fork_and_slow_reads", "replica_commit_unmatched"},
		{"cluster_fork_and_slow_reads", "replica_heartbeat_vouches"},
		{"cluster_learner_hears_one", "replica_learner_misses_promises"},
		{"cluster_lease_and_wall_clock", "leader_lease_on_wall_clock"},
		{"cluster_lying_follower", "replica_lie_unnoticed"},
		{"cluster_swapped_directories", "foreign_dir_taken"},
		{"consumer_stopped_past_its_lease", "reused_delivery_id"},
		{"dead_letter_consumer_fails", "dead_letter_forgotten"},
		{"delay_over_restart", "delay_lost_at_restart"},
		{"delay_over_restart", "delay_holds_partition"},
		{"cluster_delay_over_failover", "delay_ends_late"},
		{"delayed_for_hours", "nack_delay_ignored"},
		{"delayed_for_hours", "backoff_lost_on_new_owner"},
		{"delayed_without_a_group", "tick_only_for_deferred"},
		{"group_changed_while_pull_waits", "reset_keeps_entries"},
		{"group_changed_while_pull_waits", "epochs_restart_with_group"},
		{"handler_never_ends", "credit_not_shared"},
		{"lease_and_ack_race", "reused_delivery_id"},
		{"leaves_with_everything_leased", "vanished_charged_for_all"},
		{"oldest_delivery_charged", "lowest_suspected"},
		{"poison_among_neighbours", "vanished_charged_for_all"},
		{"poison_among_neighbours", "mark_forgotten"},
		{"poisons_and_parallel_handlers", "vanished_charged_for_all"},
		{"poisons_and_short_backoff", "mark_forgotten"},
		{"poisons_and_slow_handlers", "vanished_charged_for_all"},
		{"publish_while_journal_stalls", "apply_before_commit"},
		{"publishes_fill_the_disk", "journal_files_not_counted"},
		{"topic_ids_come_back", "files_without_generation"},
		{"redrive_cut_off", "redrive_twice"},
		{"restart_amid_backoffs", "backoff_lost_on_new_owner"},
		{"retention_waits_for_slowest_group", "retention_always_forced"},
		{"retention_waits_for_slowest_group", "last_segment_kept"},
		{"revoke_charges_nothing", "lease_ends_in_revoke"},
	} {
		t.Run(c.scenario+"/"+c.bug, func(t *testing.T) {
			cmd := exec.Command(os.Args[0])
			cmd.Env = append(os.Environ(), "SCENARIO_PLANTED="+c.bug, "SCENARIO="+c.scenario)
			out, err := cmd.CombinedOutput()
			if cmd.ProcessState == nil || cmd.ProcessState.ExitCode() != int(sim.Broke) {
				t.Fatalf("it holds: %v %s", err, out)
			}
			t.Logf("%s", out)
		})
	}
}
