package admin

import (
	"net/http"
	"runtime"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/relay"
	"github.com/mortarmq/mortarmq/node/inspect"
)

// family is a metric with its description.
type family struct {
	name, help string
	labels     []string
	kind       prometheus.ValueType
	desc       *prometheus.Desc
}

func newFamily(name, help string, labels []string, kind prometheus.ValueType) *family {
	name = "mortarmq_" + name
	return &family{name, help, labels, kind, prometheus.NewDesc(name, help, labels, nil)}
}

func gauge(name, help string, labels ...string) *family {
	return newFamily(name, help, labels, prometheus.GaugeValue)
}

func counter(name, help string, labels ...string) *family {
	return newFamily(name, help, labels, prometheus.CounterValue)
}

// The metrics of metrics.md, "Metrics". Totals of topics and groups are part
// of the replicated state and survive restarts. The others count since the
// start.
var (
	buildInfo   = gauge("build_info", "Always 1. The labels are the version of the broker and of the Go release that built it.", "version", "goversion")
	uptime      = gauge("broker_uptime_seconds", "Seconds since the broker started.")
	connections = gauge("connections", "Open client connections.")
	leaderEpoch = gauge("leader_epoch", "Current leader epoch.")
	quorumState = gauge("quorum_state", "0 healthy, 1 soft, 2 read only.")

	produced  = counter("topic_messages_produced_total", "Messages stored in a topic, including redriven ones.", "topic")
	delivered = counter("topic_messages_delivered_total", "Messages that a group acknowledged.", "topic", "group")
	dropped   = counter("topic_messages_dropped_total", "Messages that a group settled without an acknowledgement.", "topic", "group")
	dead      = counter("topic_messages_dlq_total", "Dropped messages that became dead letters.", "topic", "group")
	bytes     = counter("topic_bytes_total", "Bytes of the keys and values stored in a topic.", "topic")
	depth     = gauge("partition_depth", "Messages above the lowest floor of the groups that read the partition.", "topic", "partition")
	lastSeq   = gauge("partition_last_seq", "Sequence of the partition's last record.", "topic", "partition")
	lag       = gauge("group_lag", "Messages that a group has not settled.", "topic", "group")
	inFlight  = gauge("group_in_flight", "Messages that were delivered to a consumer and whose lease runs.", "topic", "group")
	start     = gauge("group_start", "Start position of a group in messages, which a reset moves: produced - start = delivered + dropped + lag.", "topic", "group")
	retries   = counter("group_retries_total", "Redeliveries, that is deliveries after a message's first one.", "topic", "group")
	latency   = gauge("e2e_latency_ms",
		"Time from publish to first delivery over the last minute, in milliseconds. Absent while nothing is delivered.", "quantile")

	topicDelayed = gauge("topic_delayed", "Messages of a topic that were published with a delay and are not due yet. Absent if there are none.", "topic")
	groupDelayed = gauge("group_delayed",
		"The part of a group's lag that is not due yet, in a shared group also after a failure. Absent if a partitioned group has none.", "topic", "group")
	delayedUsed = gauge("delayed_used", "How much of max_delayed is used.")

	oldestDelivery = gauge("group_oldest_delivery_seconds",
		"How long a consumer of a group has had the unsettled message that was delivered first. Absent if there is none.", "topic", "group")
	oldest       = gauge("group_oldest_unsettled_seconds", "Age of the oldest message that a group has not settled. Absent if there is none.", "topic", "group")
	members      = gauge("group_members", "Members of a group.", "topic", "group")
	waitingDead  = gauge("group_dead", "Messages that have used up their attempts and whose dead letter is not written yet.", "topic", "group")
	groupExpired = counter("group_expired_total", "Messages that retention_force or a purge dropped before the group had settled them.", "topic", "group")
	cancelled    = counter("group_cancelled_total", "Jobs of a shared group that a cancel has ended. They are a part of the dropped messages.", "topic", "group")
	quarantined  = counter("group_quarantined_total", "Dead letters that failed again and were settled as quarantined.", "topic", "group")

	ready         = gauge("group_ready", "The part of a group's lag that waits only for a consumer.", "topic", "group")
	blocked       = gauge("group_blocked", "Messages that are known to wait behind their key or name. Absent at 0, unless order=key.", "topic", "group")
	groupReceives = gauge("group_waiting_receives", "Receives that wait for a message. Only for shared groups.", "topic", "group")
	oldestReady   = gauge("group_oldest_ready_seconds", "Age of the oldest ready message of a shared group. Absent if there is none.", "topic", "group")

	groupWorkers = gauge("group_workers", "Workers that the leader has seen in the last two minutes. Only for shared groups.", "topic", "group")
	onProbation  = gauge("group_workers_on_probation", "Workers that get few jobs, because they fail while others succeed. Only for shared groups.",
		"topic", "group")

	retrying      = gauge("group_retrying", "The part of a shared group's delayed jobs that waits for a retry.", "topic", "group")
	held          = gauge("group_held", "1 while a pause or a limit keeps all jobs of a shared group from starting. Absent otherwise.", "topic", "group", "reason")
	waitingJobs   = gauge("group_waiting", "Jobs of a shared group that are ready, blocked or delayed. Absent if there are none.", "topic", "group", "priority")
	oldestWaiting = gauge("group_oldest_waiting_seconds", "Age of the oldest job of a priority that is ready or blocked.", "topic", "group", "priority")

	runnable  = gauge("group_runnable", "Jobs of a shared group that are in flight, or could start if it had more workers.", "topic", "group")
	oldestDue = gauge("group_oldest_due_seconds", "Longest time that a message has been due and unsettled. Absent if there is none.", "topic", "group")

	waitingReceives = gauge("waiting_receives", "Receives that wait for a message, of all shared groups.")
	blockedUsed     = gauge("blocked_used", "Messages of all groups that were passed over because of their keys. max_blocked bounds those of one partition.")
	messageIDs      = gauge("message_ids_used", "Message ids that are kept for deduplication.")
	attributeBytes  = gauge("attributes_used_bytes", "How much of the 64 MiB for the attributes of all topics is used.")
	jobEnds         = gauge("job_ends_used", "Remembered ends of cancelled and dead jobs, in ranges. From 2,097,152 on the oldest are forgotten early.")
	namesUsed       = gauge("job_names_used", "Jobs that have a name. From 4,000,000 on a publish with a new name is refused.")
	namesBytes      = gauge("job_names_used_bytes", "Bytes of those names. From 128 MiB on a publish with a new name is refused.")
	topicNamed      = gauge("topic_named_jobs", "Jobs of a queue that have a name and have not ended. Absent while there are none.", "topic")
	results         = counter("topic_results_total", "Results of jobs that were stored.", "topic")
	resultBytes     = gauge("topic_result_bytes", "Bytes of results on disk.", "topic")
	resultsDropped  = counter("results_dropped_total", "Results that were not stored with their acks, because the disk was nearly full.")
	resultChains    = gauge("result_chains_used", "Blocks of 64 jobs that have results. From 2,097,152 on the oldest results are forgotten early.")
	jobWaits        = gauge("job_waits", "Requests that wait for the end of a job. The limit is 10,000, or lower under a memory limit.")
	cancelledAhead  = gauge("cancelled_ahead_used", "Ranges of cancelled jobs that their groups have not come to. From 2,097,152 on a cancel may be refused.")

	producersRefused = counter("producers_refused_total", "Publishes that were refused for the memory of the deduplication windows, or for a user's share of it.")

	lastOp          = gauge("journal_last_op", "Number of the last applied journal entry.")
	flushedOp       = gauge("journal_flushed_op", "Number of the last journal entry known to be synced.")
	pendingBytes    = gauge("journal_pending_bytes", "Bytes that are not yet synced to the journal.")
	journalFull     = gauge("journal_full", "1 while publishes wait for a checkpoint to free the journal.")
	diskState       = gauge("disk_state", "0 well, 1 slow, 2 hung.")
	diskSync        = gauge("disk_sync_seconds", "How long the journal's last write and sync took.")
	diskWait        = gauge("disk_wait_seconds", "For how long a queue of the disk has had requests and completed none.")
	journalStalled  = gauge("journal_stalled", "1 while nothing is acknowledged because the disk is full or no file descriptor is left.")
	turnEntriesMax  = gauge("turn_entries_max", "The most entries that one turn has visited since the node was ready.")
	checkpointOp    = gauge("checkpoint_op", "Journal entry of the last checkpoint since the start, or 0 if there is none.")
	checkpointAge   = gauge("checkpoint_age_seconds", "Seconds since the last checkpoint. Absent before the first one.")
	diskFree        = gauge("disk_free_bytes", "Free bytes of the file system that holds data_dir.")
	diskTotal       = gauge("disk_total_bytes", "Size of the file system that holds data_dir.")
	diskReserve     = gauge("disk_reserve_bytes", "Free bytes below which publishes are refused.")
	diskLow         = gauge("disk_low", "1 while publishes are refused because free space is used up to the reserve.")
	damaged         = gauge("partitions_damaged", "Damaged partitions, which accept no new messages.")
	partitions      = gauge("partitions", "Partitions of all topics, without dead-letter topics.")
	groupsBytes     = gauge("groups_bytes", "Memory of all consumer groups in bytes.")
	producers       = gauge("producers", "Producers whose publishes are deduplicated.")
	producerBytes   = gauge("producer_window_bytes", "Memory of the deduplication windows in bytes.")
	subscriptions   = gauge("subscriptions", "Connected members of consumer groups.")
	waitingPulls    = gauge("waiting_pulls", "PULLs that wait for messages.")
	unanswered      = gauge("unanswered_requests", "Client requests that are not answered yet.")
	rejected        = counter("requests_rejected_total", "Refused requests by error code.", "code")
	refused         = counter("connections_refused_total", "Connections refused because of max_connections or because no file descriptor was left.")
	sent            = counter("messages_sent_total", "MSG frames sent.")
	expired         = counter("leases_expired_total", "Deliveries whose lease expired.")
	silenced        = counter("members_silenced_total", "Members removed from their group because they were silent.")
	unreadable      = counter("records_unreadable_total", "Records that could not be read when they were due.")
	flushSeconds    = prometheus.NewDesc("mortarmq_journal_flush_seconds", "Time to write and sync one batch of the journal.", nil, nil)
	batchBytes      = prometheus.NewDesc("mortarmq_journal_batch_bytes", "Bytes of one batch of the journal.", nil, nil)
	entryOps        = prometheus.NewDesc("mortarmq_journal_entry_ops", "Ops of one journal entry.", nil, nil)
	e2eSeconds      = prometheus.NewDesc("mortarmq_e2e_latency_seconds", "Time from publish to first delivery, without redeliveries.", nil, nil)
	latencyQuantile = [3]string{"p50", "p90", "p99"}
)

// processMetrics returns the metrics that every Go program has.
func processMetrics() prometheus.Gatherer {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
}

// metrics asks the node once, so a scrape is as of one moment.
func (h *handler) metrics(w http.ResponseWriter, r *http.Request) {
	a, ok := h.queryOrReply(w, r, inspect.Query{Kind: inspect.QueryStats})
	if !ok {
		return
	}
	// Topics and groups may have a hundred thousand series. The library takes a
	// second for those, so their text is written without it.
	stats, text := *a.Stats, textSeries{}
	format := expfmt.NegotiateAccept(r.Header, expfmt.DefaultAcceptedFormats()...)
	if format.FormatType() == expfmt.TypeTextPlain {
		namedMetrics(text, &stats)
		stats.Topics, stats.Groups = nil, nil
	}
	one := prometheus.NewRegistry()
	one.MustRegister(scrape{&stats, h.options.Relay}, h.lastBackup)
	if h.options.Expiries != nil {
		one.MustRegister(expiries(h.options.Expiries()))
	}
	all := prometheus.Gatherers{one, h.process}
	if h.options.HTTPMetrics != nil {
		all = append(all, h.options.HTTPMetrics)
	}
	writeMetrics(w, r, format, all, text)
}

// scrape is a prometheus.Collector over one answer of the node.
type scrape struct {
	s     *inspect.Stats
	relay *relay.Relay // nil for a single node
}

// Describe describes nothing: the series depend on the topics and groups that
// exist.
func (scrape) Describe(chan<- *prometheus.Desc) {}

// Collect emits all metrics.
func (c scrape) Collect(ch chan<- prometheus.Metric) {
	e := emitter(ch)
	c.node(e)
	c.journal(e)
	c.cluster(e)
	namedMetrics(e, c.s)
}

// seriesSink takes the values of series.
type seriesSink interface {
	put(f *family, v float64, labels ...string)
}

// namedMetrics puts the metrics of topics and groups.
func namedMetrics(e seriesSink, s *inspect.Stats) {
	for _, t := range limitTopicSeries(s.Topics) {
		topicMetrics(e, &t)
	}
	for _, g := range limitGroupSeries(s.Groups) {
		groupMetrics(e, &g)
	}
}

type emitter chan<- prometheus.Metric

func (e emitter) put(f *family, v float64, labels ...string) {
	e <- prometheus.MustNewConstMetric(f.desc, f.kind, v, labels...)
}

func (e emitter) flag(f *family, on bool, labels ...string) {
	v := 0.0
	if on {
		v = 1
	}
	e.put(f, v, labels...)
}

// histogram emits h with its bounds divided by unit.
func (e emitter) histogram(d *prometheus.Desc, h *inspect.Histogram, unit float64) {
	buckets := make(map[float64]uint64, len(h.Counts))
	total := uint64(0)
	for i, n := range h.Counts {
		total += n
		if i < len(h.Counts)-1 {
			buckets[float64(h.Bound(i))/unit] = total
		}
	}
	e <- prometheus.MustNewConstHistogram(d, total, float64(h.Sum)/unit, buckets)
}

func seconds(d clock.Duration) float64 { return float64(d) / float64(clock.Second) }

func (c scrape) node(e emitter) {
	b, s := &c.s.Broker, &c.s.Sessions
	e.put(buildInfo, 1, b.Version, runtime.Version())
	e.put(uptime, seconds(b.Uptime))
	e.put(connections, float64(b.Connections))
	e.put(leaderEpoch, float64(b.LeaderEpoch))
	e.put(quorumState, float64(b.Quorum))
	e.put(diskFree, float64(b.FreeBytes))
	e.put(diskTotal, float64(b.TotalBytes))
	e.put(diskReserve, float64(b.ReserveBytes))
	e.flag(diskLow, b.LowSpace)
	e.put(subscriptions, float64(s.Subscriptions))
	e.put(waitingPulls, float64(s.WaitingPulls))
	e.put(waitingReceives, float64(s.Receives))
	e.put(unanswered, float64(s.Unanswered))
	e.put(refused, float64(s.Refused))
	e.put(sent, float64(s.Messages))
	e.put(expired, float64(s.Expired))
	e.put(silenced, float64(s.Silenced))
	e.put(unreadable, float64(s.Unreadable))
	e.put(damaged, float64(len(b.Damaged)))
	for _, r := range c.s.Rejected {
		e.put(rejected, float64(r.Count), r.Code.String())
	}
	if c.s.LatencyCount > 0 {
		for i, name := range latencyQuantile {
			e.put(latency, float64(c.s.Latency[i]), name)
		}
	}
}

func (c scrape) journal(e emitter) {
	j := &c.s.Journal
	e.put(lastOp, float64(j.LastOp))
	e.put(flushedOp, float64(j.FlushedOp))
	e.put(pendingBytes, float64(j.PendingBytes))
	e.flag(journalFull, j.Full)
	e.flag(journalStalled, j.Stalled)
	d := &c.s.Broker.Disk
	e.put(diskState, float64(d.State))
	e.put(diskSync, seconds(d.SyncTook))
	e.put(diskWait, seconds(d.Waited))
	e.put(checkpointOp, float64(j.CheckpointOp))
	if j.CheckpointOp > 0 {
		e.put(checkpointAge, seconds(j.CheckpointAge))
	}
	e.put(partitions, float64(j.Partitions))
	e.put(groupsBytes, float64(c.s.Sessions.GroupBytes))
	e.put(delayedUsed, float64(c.s.Sessions.DueTimes))
	e.put(blockedUsed, float64(c.s.Blocked))
	e.put(messageIDs, float64(c.s.MessageIDs))
	e.put(attributeBytes, float64(c.s.AttributeBytes))
	e.put(namesUsed, float64(c.s.Names))
	e.put(namesBytes, float64(c.s.NameBytes))
	e.put(jobEnds, float64(c.s.JobEnds))
	e.put(resultChains, float64(c.s.ResultChains))
	e.put(resultsDropped, float64(c.s.ResultsDropped))
	e.put(jobWaits, float64(c.s.JobWaits))
	e.put(cancelledAhead, float64(c.s.CancelledAhead))
	e.put(producers, float64(j.Producers))
	e.put(producersRefused, float64(c.s.Sessions.ProducersRefused))
	e.put(producerBytes, float64(j.WindowBytes))
	e.histogram(flushSeconds, &c.s.FlushMicros, 1e6)
	e.histogram(batchBytes, &c.s.BatchBytes, 1)
	e.put(turnEntriesMax, float64(c.s.TurnEntriesMax))
	e.histogram(entryOps, &c.s.EntryOps, 1)
	e.histogram(e2eSeconds, &c.s.E2EMillis, 1e3)
}

func topicMetrics(e seriesSink, t *topicSeries) {
	e.put(produced, float64(t.Produced), t.Name)
	e.put(bytes, float64(t.Bytes), t.Name)
	scheduleMetrics(e, t.Name, t.Schedules)
	if t.Named > 0 {
		e.put(topicNamed, float64(t.Named), t.Name)
	}
	if t.Results > 0 {
		e.put(results, float64(t.Results), t.Name)
		e.put(resultBytes, float64(t.ResultBytes), t.Name)
	}
	if t.Delayed > 0 {
		e.put(topicDelayed, float64(t.Delayed), t.Name)
	}
	for p := range t.Partitions {
		part := strconv.Itoa(p)
		if t.summed {
			part = otherLabel
		}
		e.put(depth, float64(t.Partitions[p].Depth), t.Name, part)
		e.put(lastSeq, float64(t.Partitions[p].LastSeq), t.Name, part)
	}
}

func groupMetrics(e seriesSink, g *inspect.GroupStats) {
	labels := []string{g.Topic, shownGroup(g.Name)}
	put := func(f *family, v float64) { e.put(f, v, labels...) }
	put(delivered, float64(g.Delivered))
	put(dropped, float64(g.Dropped))
	put(dead, float64(g.DLQ))
	put(lag, float64(g.Lag))
	put(inFlight, float64(g.InFlight))
	put(start, float64(g.Start))
	put(retries, float64(g.Retries))
	put(members, float64(g.Members))
	put(waitingDead, float64(g.Dead))
	put(groupExpired, float64(g.Expired))
	put(quarantined, float64(g.Quarantined))
	put(ready, float64(g.Ready))
	if g.Shared {
		put(groupReceives, float64(g.Receives))
		put(runnable, float64(g.Runnable))
		put(retrying, float64(g.Retrying))
		put(cancelled, float64(g.Cancelled))
		put(groupWorkers, float64(g.Workers))
		put(onProbation, float64(g.OnProbation))
	}
	if g.Held != "" {
		e.put(held, 1, g.Topic, shownGroup(g.Name), string(g.Held))
	}
	for priority, n := range g.Priorities.All {
		e.put(waitingJobs, float64(n.Waiting), g.Topic, shownGroup(g.Name), priority.String())
		if n.HasOldest {
			e.put(oldestWaiting, float64(n.OldestMillis)/1000, g.Topic, shownGroup(g.Name), priority.String())
		}
	}
	if g.ByKey || g.Blocked > 0 {
		put(blocked, float64(g.Blocked))
	}
	if g.HasOldestReady {
		put(oldestReady, float64(g.OldestReadyMillis)/1000)
	}
	if g.Delayed > 0 || g.Shared {
		put(groupDelayed, float64(g.Delayed))
	}
	if g.InFlight > 0 && (!g.Shared || g.OldestDelivery > 0) {
		put(oldestDelivery, float64(g.OldestDelivery.Millis())/1000)
	}
	if g.HasOldestDue {
		put(oldestDue, float64(g.OldestDueMillis)/1000)
	}
	if g.HasOldest {
		put(oldest, float64(g.OldestMillis)/1000)
	}
}
