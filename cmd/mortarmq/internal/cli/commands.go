package cli

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// command describes one command.
type command struct {
	name        string // one or two words
	args        string
	summary     string
	columns     []string // of its output; --help and commands.md list them
	columnsFlag string   // the flag without which the columns are not printed, or ""
	details     string   // more text for --help
	offline     bool     // the command does not connect to a broker
	destructive bool     // the command calls confirm, and has --yes
	run         func(context.Context, *call) error
	flags       func(*pflag.FlagSet, *call)
}

// deadLetterColumns are the first columns of dlq list and of dlq show. A new
// column goes at the end of each command, and so not here.
var deadLetterColumns = []string{"partition", "sequence", "source_partition", "source_sequence", "group", "attempts", "reason", "time", "state", "text"}

// messageColumns are the columns of sub and tail with --format tsv.
var messageColumns = []string{"partition", "sequence", "attempt", "time", "producer_id", "producer_seq", "key", "value", "headers"}

// commands returns all commands, in the order in which the help lists them. A
// new command is a row here; tree.go hands the rows to cobra.
func commands() []command {
	return []command{
		{name: "topics create", args: "NAME", summary: "declare a topic or a queue", columns: []string{"result", "topic_id"},
			details: "result is created or existed.", run: topicsCreate, flags: topicsCreateFlags},
		{name: "topics describe", args: "NAME", summary: "show a topic's settings, partitions and groups", columns: []string{"kind", "name", "details"},
			details: "kind is topic, queue, setting, attribute, partition or group. --json prints one object.", run: withAdmin(topicsDescribe)},
		{name: "topics set", args: "NAME KEY=VALUE...", summary: "change settings of a topic", columns: settingColumns,
			details: settingsHelp(false) + topicKeysHelp, run: withAdmin(topicsSet)},
		{name: "topics delete", args: "NAME", summary: "delete a topic, its dead letters and its groups", columns: []string{"result"},
			details: "result is deleted or not_found.", destructive: true, run: topicsDelete},
		{name: "topics purge", args: "NAME", summary: "drop all jobs of a queue, while its workers run", columns: []string{"purged"},
			details: "Jobs in flight and delayed ones are dropped too. Other groups of the topic keep theirs.", destructive: true, run: withAdmin(topicsPurge)},
		{name: "topics list", summary: "list topics", columns: []string{"name", "partitions", "state", "created_epoch", "kind", "ready", "in_flight", "delayed", "dead", "blocked"},
			details: "state is active, damaged or dlq_damaged. kind is log or queue.\nready, in_flight, delayed and blocked are those of a queue's default group.\ndead counts the live dead letters.", run: withAdmin(topicsList)},
		{name: "groups list", args: "[--topic T]", summary: "list consumer groups", columns: []string{"group", "topic", "lag", "state", "kind", "ready", "in_flight", "delayed", "dead", "blocked"},
			details: "kind is partitioned, shared, or queue for the default group of a queue, which is shown as -.\nstate is stable, rebalancing, empty or held, and for the other two kinds active or idle.\ndead counts all messages that the group has given up, also those that were redriven.", run: withAdmin(groupsList), flags: groupsListFlags},
		{name: "groups describe", args: "G", summary: "show who owns each partition of a group, and its lag", columns: []string{"member", "assignment_epoch", "ownership_epoch", "lag", "partition", "oldest_delivery_ms", "ready", "in_flight", "delayed", "blocked"},
			details: "One line per partition. member is 0 if the partition has no owner.\nThen one line, with partition -1, for each member that has none.", run: withAdmin(groupsDescribe), flags: groupsDescribeFlags},
		{name: "groups set", args: "G KEY=VALUE...", summary: "change settings of a group", columns: settingColumns,
			details: settingsHelp(true), run: withAdmin(groupsSet), flags: queueFlag},
		{name: "groups reset", args: "G --to earliest|latest|SEQ|TIME", summary: "set the position of a group that has no members", columns: []string{"partition", "sequence", "skipped"},
			details: "sequence is the next one to be delivered, and skipped how many unsettled messages the group will not get.\nA reset to a time also keeps older messages that were not due then.", destructive: true, run: withAdmin(groupsReset), flags: groupsResetFlags},
		{name: "groups delete", args: "G", summary: "delete a group that has no members", columns: []string{"result"}, destructive: true, run: withAdmin(groupsDelete), flags: queueFlag},
		{name: "groups purge", args: "G", summary: "drop all that a group has not settled, while its consumers run", columns: []string{"purged"},
			details: "Messages in flight and delayed ones are dropped too.", destructive: true, run: withAdmin(groupsPurge), flags: queueFlag},
		{name: "explain", args: "TOPIC PARTITION [--group G]", summary: "explain what blocks a partition", columns: []string{"key", "value"},
			run: withAdmin(explain), flags: explainFlags},
		{name: "dlq list", args: "TOPIC", summary: "list dead letters with reason and origin", columns: append(slices.Clip(deadLetterColumns), "source_topic", "redrive_to"),
			details: redriveToHelp, run: withAdmin(dlqList), flags: dlqListFlags},
		{name: "dlq show", args: "TOPIC", summary: "show dead letters with key and value",
			columns: append(deadLetterColumns[:len(deadLetterColumns):len(deadLetterColumns)], "producer_id", "producer_seq", "key", "value", "headers", "source_topic", "redrive_to"),
			details: redriveToHelp, run: withAdmin(dlqShow), flags: dlqShowFlags},
		{name: "dlq redrive", args: "TOPIC", summary: "publish each dead letter back to its topic, once", columns: []string{"redriven", "skipped"}, run: withAdmin(dlqRedrive), flags: dlqRedriveFlags},
		{name: "dlq purge", args: "TOPIC", summary: "discard the dead letters", columns: []string{"purged"}, destructive: true, run: withAdmin(dlqPurge), flags: selectFlags},
		{name: "leader get", summary: "show who leads", columns: []string{"leader_id", "leader_epoch", "quorum_state"}, run: withAdmin(leaderGet)},
		{name: "leader transfer", args: "[--to NODE]", summary: "hand the lead over to a follower", columns: []string{"leader_id", "leader_epoch"}, run: withAdmin(leaderTransfer), flags: leaderTransferFlags},
		{name: "broker status", summary: "show the broker's state", columns: []string{"node_id", "uptime_s", "connections", "version"},
			details: "With --peers: " + strings.Join(peerColumns, ", ") + ".", run: withAdmin(brokerStatus), flags: brokerStatusFlags},
		{name: "pub", args: "TOPIC", summary: "publish each line of standard input", columns: []string{"sent", "acknowledged", "deduplicated", "failed", "seconds"},
			details: "A topic that does not exist is created with the first message.", run: pub, flags: pubFlags},
		{name: "work", args: "TOPIC -- CMD ARG...", summary: "run a command for each job of a queue",
			details: "A queue that does not exist is created. CMD runs without a shell. It gets the job on its\n" +
				"standard input, and the environment of sub --exec. Exit status 0 settles the job, and\nany other has it retried.", run: work, flags: workFlags},
		{name: "sub", args: "TOPIC --group G", summary: "consume: print messages and acknowledge them", columns: messageColumns, columnsFlag: "--format tsv",
			details: "A topic that does not exist is created.\n" +
				"The command of --exec gets MORTARMQ_KEY, MORTARMQ_PARTITION, MORTARMQ_SEQUENCE,\nMORTARMQ_ATTEMPT and MORTARMQ_HEADER_NAME for each header in its environment.", run: sub, flags: subFlags},
		{name: "tail", args: "TOPIC", summary: "print a topic's messages without a consumer group", columns: messageColumns, columnsFlag: "--format tsv",
			details: "attempt is always 0, because tail is not a delivery.", run: withAdmin(tail), flags: tailFlags},
		{name: "backup", args: "DIR", summary: "copy a running broker into DIR, or bring that copy up to date", columns: backupColumns,
			details: "It has all that was acknowledged before it began. kept_bytes were in DIR.", run: withAdmin(takeBackup), flags: backupFlags},
		{name: "restore", args: "DIR DATA_DIR", summary: "make a data directory from a backup", columns: backupColumns[:3],
			details: "DATA_DIR must be empty or missing. It becomes that of a single node.", offline: true, run: restoreBackup, flags: restoreFlags},
		{name: "verify", args: "DATA_DIR", summary: "check every file of a stopped broker or of a backup; changes nothing", columns: []string{"level", "path", "offset", "sequence", "what"},
			offline: true, run: verifyDir},
		{name: "dump", args: "FILE", summary: "print a file of the data directory as text",
			details: "With --messages it prints the messages of a whole directory, also of a damaged one.", offline: true, run: dumpFile, flags: dumpFlags},
		{name: "new-token", args: "FILE", summary: "write a random token into a new file and print its digest", offline: true, run: newToken},
		{name: "hash-token", summary: "print the digest line of a token read from standard input", offline: true, run: hashToken},
		{name: "bench", summary: "measure durable publishing and compare it with the device's limit",
			columns: []string{"connections", "in_flight", "per_second", "per_second_min", "per_second_max", "p50_us", "p99_us", "p999_us", "ratio", "ratio_min", "ratio_max"},
			details: "With --consume: " + strings.Join(consumeColumns, ", ") + ".\nWith --queue: " + strings.Join(queueColumns, ", ") + ".", run: bench, flags: benchFlags},
	}
}

// argCount returns the number of arguments that the command requires.
func (c *command) argCount() int {
	n := 0
	for _, word := range strings.Fields(c.args) {
		if strings.HasPrefix(strings.TrimPrefix(word, "["), "-") {
			break
		}
		n++
	}
	return n
}

// help returns the text that --help prints above the usage.
func (c *command) help() string {
	text := c.summary + "\n\n"
	if c.columns != nil {
		when := ""
		if c.columnsFlag != "" {
			when = " with " + c.columnsFlag
		}
		text += "Columns" + when + ": " + strings.Join(c.columns, ", ") + ".\n"
	}
	if c.details != "" {
		text += c.details + "\n"
	}
	return strings.TrimRight(text, "\n")
}
