package sim

import "github.com/mortarmq/mortarmq/checker"

// queueBugs are the planted bugs that only plans with queues can show.
var queueBugs = []Bug{
	// Shared groups.
	{"extend_only_answered", checker.PropertyLeaseOverlap, nil, "an extend is answered with OK and not written"},
	{"expire_ignores_deadline", PropertyDeadline, nil, "an Expire counts though an extend or a pause came before it"},
	{"outage_is_no_pause", PropertyJobKept, nil, "leases run on while the broker cannot extend them, and a new leader gives no time to find it"},
	{"old_receipt_counts", checker.PropertyReceipts, nil, "the receipt of an earlier delivery settles the job"},
	{"receipt_of_any_cluster", checker.PropertyReceipts, nil, "a receipt of another cluster counts"},
	{"publish_wakes_no_receive", PropertyReceiverWaits, nil, "a receive that waits is not told of a new job"},
	{"keys_of_first_partition", checker.PropertyKeyOrder, nil, "order by key holds only in a topic's first partition"},
	{"id_per_partition", checker.PropertyOneRecord, nil, "a message id is recognized only within one partition"},
	{"backoff_counts_as_ready", PropertyJobCounts, nil, "a job that waits for its backoff is counted as ready"},
	{"extend_by_zero_acks", checker.PropertyJobEnds, nil, "an extend by 0 settles the job"},
	{"extend_sets_no_timer", PropertyLate, nil, "a lease that an extend has shortened ends at its old deadline"},
	{"job_never_suspect", checker.PropertyInnocent, nil, "a worker is not told that a job may be poison"},
	{"moved_job_stays", checker.PropertyMovedOnce, nil, "a redrive leaves a job that has failed in the dead-letter queue there, and moves it too"},
	{"retry_id_has_topic_window", checker.PropertyOneRecord, nil, "a retry id is kept only for its topic's dedup_window_ms"},
	{"retry_id_needs_room", PropertyRetryID, nil, "a retry id is refused at max_message_ids"},

	// The library, as applications see it.
	{"job_renewed_once", PropertyJobKept, nil, "a worker renews the lease of a job only once"},
	{"idle_after_check", PropertyWorkerIdle, nil, "a worker takes a receive for no job as proof that none is ready"},
	{"producers_share_an_id", PropertyPublishes, []string{PropertyDurable}, "a second producer of a client takes the id of the first"},
	{"handled_for_all_groups", PropertyHandlers, []string{PropertyHandledOnce}, "what a client has handled for one group, it skips for its other groups"},
	{"lost_publish_keeps_budget", PropertyLiveness, nil, "a publish whose connection was lost counts as in flight for ever"},
}
