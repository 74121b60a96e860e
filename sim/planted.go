package sim

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/fault"
)

// Bug is a planted bug: a wrong variant of the broker or of the client library
// behind fault.On(Name).
type Bug struct {
	Name     string
	Property string   // that should catch it
	Also     []string // that may break first instead, for the same reason
	What     string
}

// Planted returns the planted bugs.
func Planted() []Bug { return slices.Concat(bugs, queueBugs, clusterBugs) }

// NeedsCluster reports whether only three nodes can show the bug.
func (b Bug) NeedsCluster() bool {
	return slices.ContainsFunc(clusterBugs, func(c Bug) bool { return c.Name == b.Name })
}

var bugs = []Bug{
	// The journal and recovery.
	{"ack_before_sync", PropertyDurable, nil, "a publish is acknowledged when it is written, before the sync"},
	{"apply_before_commit", PropertyDurable, []string{PropertyPanic, PropertyHandledOnce}, "ops are applied and answered when they are given to the disk"},
	{"checkpoint_named_before_sync", PropertyAvailability, []string{PropertyReplay}, "the superblock names a checkpoint whose files are not synced"},
	{"torn_tail_taken_as_good", checker.PropertyAborted, []string{PropertyDurable, PropertyPanic, PropertyReplay, PropertyInvariant, checker.PropertyInconsistent, checker.PropertyLinear, PropertyOffline}, "recovery accepts the last entry of the journal without checking its body"},
	{"hole_taken_as_tail", PropertyReplay, []string{PropertyHandledOnce, checker.PropertyInconsistent, checker.PropertyCountersFall, checker.PropertyLost, checker.PropertyUnseen, checker.PropertySettledStays, PropertyPanic}, "recovery cuts damage off like a torn end, though good entries follow it"},
	{"dedup_lost_at_restart", PropertyReplay, []string{checker.PropertyDuplicate, PropertyLiveness, checker.PropertyInconsistent, checker.PropertyLost}, "a checkpoint does not restore which publishes of a producer are known"},
	{"dedup_entry_for_refused_publish", PropertyDurable, []string{PropertyInvariant, PropertyLiveness, checker.PropertyLost, checker.PropertyLinear, checker.PropertyInconsistent}, "a refused publish counts as known, so its repeat is answered as a duplicate"},
	{"ledger_not_replayed", PropertyReplay, []string{PropertyHandledOnce, checker.PropertyCountersFall, checker.PropertyAtLeastOnce, checker.PropertyDeadLetter}, "recovery skips the ACKs in the journal"},
	{"ack_floor_off_by_one", PropertyInvariant, []string{checker.PropertyCounters, checker.PropertyAtLeastOnce}, "an ACK settles the next message, too"},
	{"sequence_reused_after_recovery", PropertyReplay, []string{PropertyPanic, PropertyInvariant, checker.PropertyLost, checker.PropertyInconsistent}, "a recovered partition begins one sequence too low"},
	{"ownership_epoch_not_raised", checker.PropertyOwnership, []string{PropertyLiveness, PropertyLate}, "a partition gets a new owner under its old epoch"},
	{"dead_letter_twice", checker.PropertyDeadLetter, []string{PropertyInvariant}, "a message gets a second dead letter"},
	{"credit_leak", PropertyLiveness, nil, "credit that clients give back gets lost, until none is left"},
	{"reused_delivery_id", checker.PropertyDeliveryIDs, []string{checker.PropertySettledStays, checker.PropertyOwnership, PropertyPanic}, "a redelivery has the id of the delivery before"},

	// Details that one property alone sees.
	{"duplicate_has_new_epoch", checker.PropertyEpoch, nil, "the OK of a duplicate names the present leader epoch"},
	{"commit_one_ahead", checker.PropertyLinear, nil, "the OK of a publish names a commit that is one too high"},
	{"redelivery_without_producer", checker.PropertyFields, nil, "a redelivery has no producer id and sequence"},
	{"redelivery_not_flagged", checker.PropertyFields, nil, "a redelivery lacks the flag REDELIVERED"},
	{"latest_one_early", checker.PropertyStart, nil, "a group that begins at the latest gets the last old message"},
	{"broker_hashes_key_prefix", checker.PropertyKey, nil, "the broker chooses another partition for a key than clients do"},
	{"strict_passes_released", PropertyStrictOrder, nil, "StrictOrder does not wait for a message that was released"},
	{"redrive_drops_producer", checker.PropertyAsPublished, nil, "a redriven message loses its producer id and sequence"},
	{"expiry_is_free", PropertyLeaseCharge, nil, "a lease that runs out costs no attempt"},
	{"assign_from_scratch", PropertyMoves, nil, "an assignment ignores who has the partitions"},
	{"depth_of_last_group", PropertyNumbers, nil, "depth goes by the last group, not by the slowest"},
	{"lag_without_handed", PropertyNumbers, nil, "lag leaves out what consumers hold"},
	{"stats_deliver_dead_letters", PropertyNumbers, nil, "stats count dead letters as delivered"},
	{"explain_names_newest", PropertyNumbers, nil, "explain names the newest delivery, not the oldest"},
	{"window_of_a_thousand", PropertyWindow, nil, "a repeat is recognized only 1000 back"},
	{"deleted_topic_stays", PropertyLeftover, nil, "no checkpoint removes the files of a deleted topic"},

	// Delayed messages.
	{"delay_lost_at_restart", PropertyReplay, []string{checker.PropertyEarly, checker.PropertyNonMonotonic}, "a start forgets the due times in the checkpoint"},
	{"deferred_due_early", checker.PropertyEarly, []string{checker.PropertyNonMonotonic}, "a group delivers a delayed message up to 10 ms before its time"},
	{"delay_ends_late", PropertyLate, []string{checker.PropertyNonMonotonic}, "a group delivers a delayed message 3 s after its time"},
	{"delay_holds_partition", PropertyLate, nil, "the messages behind a delayed one wait for it"},

	// Retention.
	{"retention_always_forced", PropertyRetention, nil, "age and size take what is not settled, without retention_force"},
	{"retention_without_grace", PropertyRetention, nil, "settled messages are removed before their grace is over"},
	{"segment_removed_before_checkpoint", PropertyAvailability, []string{PropertyOffline}, "retention removes a segment that the checkpoint still names"},
	{"gap_removed_before_checkpoint", PropertyAvailability, []string{PropertyOffline}, "a segment in a gap is removed while the checkpoint still names it"},
	{"gap_takes_delivered", PropertyRetention, []string{PropertyInvariant}, "a gap takes a message that is in flight or waits for a retry"},
	{"gap_without_grace", PropertyRetention, nil, "settled messages become a gap before their grace is over"},
	{"cursor_stops_in_gap", PropertyInvariant, []string{PropertyLiveness, PropertyNumbers}, "a new or reset group does not skip a gap"},
	{"last_segment_kept", PropertySpace, nil, "a quiet partition keeps its last segment for ever"},

	// Backups.
	{"backup_of_last_checkpoint", PropertyBackup, nil, "a backup takes the checkpoint that is there, without what was acknowledged since"},
	{"backup_pin_stays", PropertyBackup, nil, "the files of a backup whose program has died are kept for ever"},

	// Users.
	{"removed_user_stays", PropertyRights, nil, "a connection goes on after its token was removed"},
	{"wildcard_matches_twin", PropertyRights, nil, "the pattern a.* gives rights on a.dlq, the dead letters of another topic"},

	// Files.
	{"segment_flush_without_sync", PropertyAvailability, []string{PropertyReplay}, "a checkpoint does not wait until its segments are synced"},
	{"rewrite_header_before_sync", PropertyReplay, []string{PropertyAvailability}, "a start writes the header of its new journal file before the copied entries are synced"},
	{"other_slot_first", PropertyAvailability, nil, "a start writes the superblock's other slot before the one that it read, whose sync may have failed"},
	{"root_name_not_synced", PropertyDurable, []string{PropertyReplay}, "the name of a new data directory is not synced"},
	{"no_descriptor_ends_node", PropertyAvailability, nil, "a missing file descriptor ends the node, instead of another try"},
	{"journal_files_not_counted", PropertyAvailability, nil, "the space of the journal's next files is promised to publishes"},
	{"flush_skips_dropped", PropertyAvailability, []string{PropertyOffline}, "a checkpoint says that the segments of a topic are durable that was deleted before they were synced"},
	{"carried_tail_not_appended", PropertyPanic, []string{PropertyInvariant, PropertyReplay, PropertyAvailability, checker.PropertyLost}, "a start forgets the records that are in the checkpoint and not in segments"},
	{"tail_carried_over_unsynced", PropertyAvailability, []string{PropertyOffline, PropertyReplay}, "a checkpoint takes the end of a partition itself though the segment before it is not synced"},
	{"shared_segment_removed_early", PropertyOffline, []string{PropertyAvailability, PropertyReplay}, "a shared segment is removed before a checkpoint without it is durable"},

	// Settings of topics and groups.
	{"topic_set_misses_groups", PropertySettings, []string{PropertyLate}, "groups with members keep the old settings of their topic"},
	{"charge_by_broker_attempts", checker.PropertyCharges, nil, "a charge goes by the broker's attempts, not by the group's"},
	{"topic_rate_per_partition", PropertySettings, nil, "a topic takes its publish_max_rate once for each partition"},

	// Leases, retries and dead letters.
	{"lease_on_wall_clock", PropertyLease, []string{checker.PropertyCharges}, "leases follow the wall clock"},
	{"release_charges", checker.PropertyCharges, nil, "a release costs an attempt"},
	{"backoff_lost_on_new_owner", PropertyBackoff, nil, "a new owner gets messages at once that wait for their backoff"},
	{"nack_delay_ignored", PropertyBackoff, nil, "the delay of a NACK is ignored"},
	{"progress_renews_nothing", PropertyLease, nil, "PROGRESS is answered with OK and does not renew the lease"},
	{"floor_over_unsettled", checker.PropertyAtLeastOnce, []string{PropertyInvariant, PropertyLate}, "the floor passes a message that is not settled"},
	{"dead_letter_forgotten", checker.PropertyAtLeastOnce, []string{checker.PropertyUnseen}, "a rejected message gets no dead letter"},
	{"redrive_twice", checker.PropertyRedrive, []string{PropertyInvariant}, "a dead letter can be redriven twice"},
	{"stale_ack_accepted", checker.PropertyOwnership, []string{PropertyProtocol, PropertyInvariant}, "an ACK of a former owner counts"},

	// Members that vanish or lose a partition.
	{"vanished_member_kept", PropertyLiveness, nil, "a member whose connection is gone keeps its partitions"},
	{"vanished_charged_for_all", checker.PropertyCharges, []string{checker.PropertyPoison}, "a member that vanishes is charged for all its deliveries"},
	{"lowest_suspected", checker.PropertyCharges, nil, "a member that vanishes is charged for its lowest sequence, and not for its oldest delivery"},
	{"mark_forgotten", PropertyLiveness, []string{checker.PropertyPoison}, "WORKING is answered with OK and forgotten, so no delivery is charged for a poison message that comes again"},
	{"suspect_not_told", checker.PropertyPoison, nil, "MSG never says SUSPECT, so clients handle poison messages beside others"},
	{"revoke_without_end", PropertyLate, []string{PropertyLiveness}, "the broker waits for ever for a member that does not confirm a REVOKE"},
	{"lease_ends_in_revoke", checker.PropertyCharges, nil, "a delivery is charged when its lease ends while its partition is being revoked"},
	{"credit_lost_on_revoke", PropertyLiveness, nil, "deliveries that are out when their partition is revoked use their credit for ever"},

	// Credit and memory.
	{"credit_bytes_ignored", PropertyCredit, nil, "a message is sent though the credit has too few bytes for it"},
	{"credit_not_shared", PropertyLiveness, nil, "a partition whose handlers never end takes all of the credit"},
	{"unanswered_without_bound", PropertyMemory, nil, "the broker reads a connection on, however many of its requests are unanswered"},
	{"redrive_drops_headers", PropertyHeaders, nil, "a redriven message comes back without its headers"},
	{"first_text_kept", PropertyHeaders, nil, "a dead letter has the text of the first NACK, and not that of the last"},
	{"headers_take_no_credit", PropertyCredit, nil, "only the value of a message counts for credit"},
	{"msg_time_of_delivery", checker.PropertyTimes, nil, "a message has the time of its delivery, and not that of its record"},
	{"set_gives_nothing_back", PropertyLiveness, nil, "SET does not give back the credit that was used"},
	{"suspect_beside_others", PropertySuspectAlone, []string{checker.PropertyPoison}, "the client library hands out a suspect beside other messages"},
	{"done_is_forgotten", PropertyHandledOnce, nil, "the client library forgets that a message is done when the ACK fails"},
	{"gone_looked_up_once", PropertyTopicReplaced, nil, "the client library looks a name that is gone up once, and not for 5 s"},
	{"strangers_without_bound", PropertyMemory, nil, "the memory for partial frames of connections before CONNECT has no limit"},
	{"pings_without_bound", PropertyMemory, nil, "PINGs before CONNECT are answered without a limit"},
	{"unread_without_bound", PropertyMemory, nil, "the unread answers of all connections together have no limit"},
	{"large_frames_without_bound", PropertyMemory, nil, "every large frame is given room at once"},
	{"dead_letters_without_bound", PropertyMemory, nil, "dead letters are proposed however many bytes of them are under way"},
	{"answer_without_bound", PropertyMemory, nil, "an answer of the admin side may become as large as it likes"},

	// What comes too late.
	{"effects_next_turn", PropertyLate, nil, "what a turn sends leaves with the next turn"},
	{"one_group_woken", PropertyLate, nil, "a new message wakes the PULLs of one group only"},
	{"lease_ends_late", PropertyLate, nil, "a lease ends 3 s late"},
	{"silence_ends_late", PropertyLate, nil, "a silent member is given up 3 s late"},
	{"leases_end_at_once", PropertyWork, nil, "a turn ends all leases that are over, however many there are"},
	{"retry_wakes_nobody", PropertyLate, nil, "a PULL that waits when a backoff ends is not served"},
	{"wait_rounded_up", PropertyLate, nil, "the wait of a PULL is rounded up to 5 s of the clock"},
	{"stranger_stays_late", PropertyLate, nil, "a connection without CONNECT is closed 3 s late"},
	{"hold_ends_late", PropertyLate, nil, "after a start, groups wait 3 s longer for the members of before"},
	{"start_dawdles", PropertyLate, nil, "a start takes at least 3 s, though it has nothing to do"},
	{"drain_answers_nobody", PropertyStop, nil, "a stop closes connections that wait for an answer"},
	{"stop_charges", PropertyStop, nil, "a member whose connection a stop closes is charged as one that vanished"},

	// Groups that an operator changes.
	{"reset_keeps_entries", PropertyInvariant, []string{PropertyPanic}, "a reset keeps the deliveries of before"},
	{"reset_to_time_one_late", checker.PropertyResetToTime, nil, "a reset to a time skips the first message of that time"},
	{"epochs_restart_with_group", checker.PropertyOwnership, []string{checker.PropertyCountersFall}, "a group that is made again has the ownership epochs of the one before"},

	// Mistakes that the simulator once missed, or found late.
	{"purge_leaves_last", PropertyDeadLetterState, nil, "the last dead letter of a purge stays live"},
	{"first_message_held_back", PropertyLate, nil, "max_bytes holds back the first message of a PULL"},
	{"max_bytes_ignored", PropertyPullLimits, nil, "a PULL is sent more than max_bytes"},
	{"same_partition_first", PropertyRoundRobin, nil, "a PULL begins with the partition that was served last"},
	{"backoff_above_limit", PropertyDueTime, nil, "a backoff grows beyond its maximum"},
	{"progress_renews_expired", PropertyLease, nil, "PROGRESS is accepted though the end of the lease is on its way into the log"},
	{"heartbeat_is_no_sign", PropertyMemberKept, nil, "a member that sends only HEARTBEATs is removed"},
	{"repeat_must_fit", PropertySettings, nil, "the repeat of a stored message is refused for a size that was lowered since"},
	{"idle_write_skipped", PropertyIdle, nil, "an idle journal does not record that its last entry is durable"},
	{"tick_only_for_deferred", PropertyIdle, nil, "log time is kept only for delayed messages that a group has come to"},
	{"kept_checkpoint_removed", PropertyAvailability, nil, "a start removes the checkpoint that has the records of a damaged partition"},
	{"full_journal_stays_full", PropertyIdle, []string{PropertyLiveness}, "a journal counts as full though its checkpoint has every entry"},
	{"last_partition_decides", PropertyAssignmentEpoch, nil, "assignment_epoch rises only if the last partition moves"},
	{"trim_heeds_last_group", PropertyRetention, nil, "a Trim stops at the floor of the topic's last group, not at the lowest"},
	{"refused_credit_counts", PropertyCreditKept, nil, "a CREDIT that is refused sets the window all the same"},
	{"stale_topic_id_accepted", PropertyStaleTopicID, nil, "an id that was given again works on a connection that has it from the deleted topic"},
	{"topic_id_told_twice", PropertyStaleTopicID, nil, "a connection goes on after it has got one id for two topics"},
	{"files_without_generation", PropertyAvailability, []string{PropertyOffline}, "a topic writes into the directory of the deleted one with its id"},
	{"repeated_in_new_topic", PropertyTopicReplaced, nil, "the library repeats in a new topic what the replaced one may have stored"},
	{"small_piece_wakes_nobody", PropertyIdle, nil, "a checkpoint waits for any other turn after a piece that is too small to be written"},
	{"lost_publish_called_refused", checker.PropertyAborted, nil, "the library calls a publish refused whose answer was lost"},
	{"shorter_lease_not_renewed", PropertyRenewal, nil, "the library renews too seldom after a lease was shortened"},
	{"lease_renewed_once", PropertyRenewal, nil, "the client library takes a renewal to last two leases"},
	{"run_beyond_ids", checker.PropertyDeliveryIDs, nil, "a run of deliveries goes on beyond the last id of its epoch"},
	{"move_does_not_wait", PropertyMoveWaits, nil, "a revoke ends after 10 s though the owner asked to finish"},
	{"epoch_start_keeps_nobody", PropertyResumed, nil, "a new leader takes all partitions from members that may resume"},
	{"hold_frees_busy_partitions", PropertyResumed, nil, "a member with work under way has one second to resume"},
	{"resumed_without_renewal", PropertyResumed, nil, "the library does not name its deliveries when it resumes"},
	{"grace_without_end", PropertyLate, []string{PropertyLiveness}, "partitions wait for ever for an owner that is away"},
	{"revoke_beside_handler", PropertyRevokeWaits, nil, "the library confirms a REVOKE while a handler runs"},
	{"release_forgets_delay", PropertyBackoff, nil, "the library sends no delay with a release"},
	{"full_sync_repeated", PropertyDurable, nil, "the sync of a segment that has failed for lack of space is repeated"},
	{"twin_group_before_trim", PropertyInvariant, []string{PropertyLiveness}, "a new group of a twin begins at dead letters that are removed"},
	{"second_pull_waits_on", PropertyLate, nil, "another request ends the wait of the first PULL only"},
	{"refused_credit_forgotten", PropertyCreditReturned, nil, "the library forgets the credit of a CREDIT that was refused"},
}

var clusterBugs = []Bug{
	{"liar_never_counts", PropertyPromise, nil, "a leader distrusts a follower that had lost entries, also when it has caught up"},
	{"prevote_beside_leader", PropertyPreVote, nil, "a follower grants a pre-vote though it hears its leader"},
	{"checkpoint_outlives_store", PropertyLiveness, []string{PropertyPanic}, "a node that switches to a copy waits for its own checkpoint for ever"},
	{"denial_without_commit", PropertyStaleDenial, nil, "a leader denies a topic without making sure that it still leads"},
	{"handover_ends_early", PropertyHandover, nil, "a handover ends before the new leader is known"},
	{"catchup_takes_promise", PropertyPromise, nil, "a node that copies a checkpoint takes its source's promise"},
	{"rollback_keeps_credit", PropertyCreditKept, nil, "deliveries that are taken back still cost credit"},
	{"rebuilt_node_votes", PropertyPromise, nil, "a node that has given up its damaged log votes at once"},
	{"drop_without_third", PropertyPromise, nil, "a leader lets a full follower drop its data, whatever the third node has"},
	{"dropped_node_votes", PropertyPromise, nil, "a node that has dropped its data votes as soon as it has a copy"},
	{"redial_without_bound", PropertyIdle, nil, "the pause between two dials of a peer doubles for ever"},
	{"replica_match_outlives_leader", PropertyPromise, []string{PropertyAgreement}, "a follower takes what matched one leader's log to match the next one's"},
	{"repair_only_from_whole_nodes", PropertyRepair, []string{PropertyLiveness}, "a node with any damage gives no records to the others"},
	{"segment_size_of_each_node", PropertySameFiles, nil, "a node ends segments by its own configuration"},
	{"replica_commit_alone", PropertyDurable, []string{PropertyPromise}, "a leader commits what it alone has flushed"},
	{"replica_commit_before_own_sync", PropertyDurable, []string{PropertyPromise}, "a leader commits what a follower alone has flushed"},
	{"replica_flushed_before_sync", PropertyDurable, []string{PropertyPromise}, "a follower reports entries as flushed when it has received them"},
	{"replica_commit_older_epochs", PropertyPromise, nil, "a leader commits entries of older epochs before one of its own"},
	{"replica_join_by_number", PropertyAgreement, []string{PropertyPromise, PropertyAvailability, PropertyDurable}, "a follower joins entries to its log without comparing the hash"},
	{"replica_leads_unpromised", PropertyPromise, nil, "a candidate asks for votes before its promise is durable"},
	{"replica_prevote_counts", PropertyPromise, nil, "the answer to a pre-vote counts as a vote"},
	{"replica_vote_before_sync", PropertyPromise, nil, "a node votes before its promise is durable"},
	{"replica_vote_by_length", PropertyPromise, nil, "a node votes for a longer log of an older epoch"},
	{"replica_vote_for_shorter_log", PropertyPromise, nil, "a node votes for a shorter log"},
	{"replica_learner_counts", PropertyPromise, nil, "the flushes of a learner count for a majority"},
	{"replica_learner_forgotten", PropertyPromise, nil, "a learner votes after a start"},
	{"replica_learner_unsaved", PropertyPromise, nil, "a node says whether it is a learner before its disk does"},
	{"replica_learner_votes_early", PropertyPromise, nil, "a learner votes before it has caught up"},
	{"replica_commit_unmatched", PropertyAgreement, []string{PropertyDurable, PropertyPromise}, "a follower takes the leader's commit for entries that may not be the leader's"},
	{"replica_heartbeat_vouches", PropertyPromise, nil, "a heartbeat vouches for the follower's last entry before it is compared"},
	{"replica_learner_misses_promises", PropertyPromise, nil, "a learner votes before it has heard both other nodes"},
	{"replica_deposed_leader_appends", PropertyPromise, nil, "a follower takes entries and commit from the leader of an older epoch"},
	{"replica_lie_unnoticed", PropertyPromise, nil, "what a follower reported on an older connection counts, though it has come back with less"},
	{"own_vote_counts_twice", PropertyPromise, nil, "a candidate counts its own vote twice"},
	{"empty_node_votes", PropertyPromise, nil, "a node with an empty directory joins a cluster in use as a voter"},
	{"cut_below_commit", PropertyPromise, nil, "a follower cuts its log back to what it has applied, not to the fork"},
	{"last_entry_not_sent", PropertyLiveness, nil, "a follower that catches up does not get the last entry"},
	{"uncommitted_replayed", PropertyDurable, []string{PropertyAgreement, PropertyPromise}, "recovery applies the entries above commit"},
	{"foreign_dir_taken", PropertyPromise, nil, "a node starts with the directory of another one"},
	{"catchup_over_newer_log", PropertyPromise, nil, "a checkpoint replaces a log that goes beyond it"},
	{"catchup_learner_forgotten", PropertyPromise, nil, "a learner votes when it has copied a checkpoint"},
	{"catchup_copy_not_synced", PropertyAvailability, nil, "a copied checkpoint counts before its files are synced"},
	{"restarted_majority_elects", PropertyAgreement, nil, "two nodes that have restarted elect without waiting for the third"},
	{"restarted_follower_counts", PropertyAgreement, nil, "a node that has restarted follows a deposed leader without waiting for the third"},
	{"ahead_node_ignored", PropertyAgreement, nil, "nodes that have restarted elect after their wait, though the third answers that it is ahead"},
	{"late_vote_dropped", PropertyFailover, nil, "a candidate gives up before a slow voter has synced its promise"},
	{"only_own_write_timed", PropertyFailover, nil, "a leader does not notice that its disk hangs in another write than that of a batch"},
	{"slow_leader_stays", PropertySlowLeader, nil, "a leader with a slow disk does not hand over"},
	{"only_whole_messages_heard", PropertyStableLeader, nil, "a follower takes its leader for dead while a long entry arrives"},
	{"leader_lease_on_wall_clock", PropertyLate, nil, "a leader measures its lease by the wall clock"},
	{"stale_leader_commits", PropertyDurable, []string{PropertyPromise}, "a leader that has lost its followers commits a write alone"},
	{"deposed_names_itself", PropertyLeaderHint, nil, "a leader that steps down, and knows no later epoch, still names itself to clients"},
	{"version_without_third", PropertyAgreement, nil, "a leader raises the format version though it has never been connected to one node"},
	{"checkpoint_in_repair", PropertyAvailability, nil, "a checkpoint begins between the repair of a growing segment and the switch to it"},
	{"quorum_stays_lost", PropertyFailover, nil, "a leader goes on refusing changes when its majority is back"},
}

// Plant switches a planted bug on for the rest of the process. It first proves
// that planting works at all.
func Plant(name string) error {
	if !slices.ContainsFunc(Planted(), func(b Bug) bool { return b.Name == name }) {
		return fmt.Errorf("there is no planted bug %q: see --list-planted", name)
	}
	if !fault.Enabled {
		return fmt.Errorf("this binary holds no planted bugs: go run -tags faults ./cmd/sim --planted %s --seeds 1..1000", name)
	}
	return plant(name)
}
