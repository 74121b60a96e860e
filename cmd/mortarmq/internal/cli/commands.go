package cli

import (
	"context"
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

// deadLetterColumns are the first columns of dlq list and of dlq show. Do not
// add to them: a new column goes at the end of each command's own list.
const deadLetterColumns = "partition sequence source_partition source_sequence group attempts reason time state text"

// messageColumns are the columns of sub and tail with --format tsv.
var messageColumns = columnList("partition sequence attempt time producer_id producer_seq key value headers")

// columnList splits a list of column names.
func columnList(list string) []string { return strings.Fields(list) }

// commands returns all commands, in the order in which the help lists them. A
// new command is a row here; tree.go hands the rows to cobra.
func commands() []command {
	return []command{
		{name: "topics create", args: "NAME", summary: "declare a topic or a queue", run: topicsCreate, flags: topicsCreateFlags,
			columns: columnList("result topic_id"),
			details: "result is created or existed."},
		{name: "topics describe", args: "NAME", summary: "show a topic's settings, partitions and groups", run: withAdmin(topicsDescribe),
			columns: columnList("kind name details"),
			details: "kind is topic, queue, setting, attribute, partition or group. --json prints one object."},
		{name: "topics set", args: "NAME KEY=VALUE...", summary: "change settings of a topic", run: withAdmin(topicsSet), columns: settingColumns,
			details: settingsHelp(false) + topicKeysHelp},
		{name: "topics delete", args: "NAME", summary: "delete a topic, its dead letters and its groups", run: topicsDelete, destructive: true,
			columns: columnList("result"),
			details: "result is deleted or not_found."},
		{name: "topics purge", args: "NAME", summary: "drop all jobs of a queue, while its workers run", run: withAdmin(topicsPurge), destructive: true,
			columns: columnList("purged"),
			details: "Jobs in flight and delayed ones are dropped too. Other groups of the topic keep theirs."},
		{name: "topics list", summary: "list topics", run: withAdmin(topicsList),
			columns: columnList("name partitions state created_epoch kind ready in_flight delayed dead blocked"),
			details: "state is active, damaged or dlq_damaged. kind is log or queue.\n" +
				"ready, in_flight, delayed and blocked are those of a queue's default group.\n" +
				"dead counts the live dead letters."},
		{name: "groups list", args: "[--topic T]", summary: "list consumer groups", run: withAdmin(groupsList), flags: groupsListFlags,
			columns: columnList("group topic lag state kind ready in_flight delayed dead blocked"),
			details: "kind is partitioned, shared, or queue for the default group of a queue, which is shown as -.\n" +
				"state is stable, rebalancing, empty or held, and for the other two kinds active or idle.\n" +
				"dead counts all messages that the group has given up, also those that were redriven."},
		{name: "groups describe", args: "G", summary: "show who owns each partition of a group, and its lag",
			run: withAdmin(groupsDescribe), flags: groupsDescribeFlags,
			columns: columnList("member assignment_epoch ownership_epoch lag partition oldest_delivery_ms ready in_flight delayed blocked"),
			details: "One line per partition. member is 0 if the partition has no owner.\nThen one line, with partition -1, for each member that has none."},
		{name: "groups set", args: "G KEY=VALUE...", summary: "change settings of a group", run: withAdmin(groupsSet), flags: queueFlag,
			columns: settingColumns,
			details: settingsHelp(true)},
		{name: "groups reset", args: "G --to earliest|latest|SEQ|TIME", summary: "set the position of a group that has no members",
			run: withAdmin(groupsReset), flags: groupsResetFlags, destructive: true, columns: columnList("partition sequence skipped"),
			details: "sequence is the next one to be delivered, and skipped how many unsettled messages the group will not get.\n" +
				"A reset to a time also keeps older messages that were not due then."},
		{name: "groups delete", args: "G", summary: "delete a group that has no members",
			run: withAdmin(groupsDelete), flags: queueFlag, destructive: true, columns: columnList("result")},
		{name: "groups purge", args: "G", summary: "drop all that a group has not settled, while its consumers run",
			run: withAdmin(groupsPurge), flags: queueFlag, destructive: true, columns: columnList("purged"),
			details: "Messages in flight and delayed ones are dropped too."},
		{name: "explain", args: "TOPIC PARTITION [--group G]", summary: "explain what blocks a partition", run: withAdmin(explain), flags: explainFlags,
			columns: columnList("key value")},
		{name: "dlq list", args: "TOPIC", summary: "list dead letters with reason and origin", run: withAdmin(dlqList), flags: dlqListFlags,
			columns: columnList(deadLetterColumns + " source_topic redrive_to"),
			details: redriveToHelp},
		{name: "dlq show", args: "TOPIC", summary: "show dead letters with key and value", run: withAdmin(dlqShow), flags: dlqShowFlags,
			columns: columnList(deadLetterColumns + " producer_id producer_seq key value headers source_topic redrive_to"),
			details: redriveToHelp},
		{name: "dlq redrive", args: "TOPIC", summary: "publish each dead letter back to its topic, once",
			run: withAdmin(dlqRedrive), flags: dlqRedriveFlags, columns: columnList("redriven skipped")},
		{name: "dlq purge", args: "TOPIC", summary: "discard the dead letters", run: withAdmin(dlqPurge), flags: selectFlags, destructive: true,
			columns: columnList("purged")},
		{name: "leader get", summary: "show who leads", run: withAdmin(leaderGet), columns: columnList("leader_id leader_epoch quorum_state")},
		{name: "leader transfer", args: "[--to NODE]", summary: "hand the lead over to a follower",
			run: withAdmin(leaderTransfer), flags: leaderTransferFlags, columns: columnList("leader_id leader_epoch")},
		{name: "broker status", summary: "show the broker's state", run: withAdmin(brokerStatus), flags: brokerStatusFlags,
			columns: columnList("node_id uptime_s connections version"),
			details: "With --peers: " + strings.Join(peerColumns, ", ") + "."},
		{name: "pub", args: "TOPIC", summary: "publish each line of standard input", run: pub, flags: pubFlags,
			columns: columnList("sent acknowledged deduplicated failed seconds"),
			details: "A topic that does not exist is created with the first message."},
		{name: "work", args: "TOPIC -- CMD ARG...", summary: "run a command for each job of a queue", run: work, flags: workFlags,
			details: "A queue that does not exist is created. CMD runs without a shell. It gets the job on its\n" +
				"standard input, and the environment of sub --exec. Exit status 0 settles the job, and\n" +
				"any other has it retried."},
		{name: "sub", args: "TOPIC --group G", summary: "consume: print messages and acknowledge them", run: sub, flags: subFlags,
			columns: messageColumns, columnsFlag: "--format tsv",
			details: "A topic that does not exist is created.\n" +
				"The command of --exec gets MORTARMQ_KEY, MORTARMQ_PARTITION, MORTARMQ_SEQUENCE,\n" +
				"MORTARMQ_ATTEMPT and MORTARMQ_HEADER_NAME for each header in its environment."},
		{name: "tail", args: "TOPIC", summary: "print a topic's messages without a consumer group", run: withAdmin(tail), flags: tailFlags,
			columns: messageColumns, columnsFlag: "--format tsv",
			details: "attempt is always 0, because tail is not a delivery."},
		{name: "backup", args: "DIR", summary: "copy a running broker into DIR, or bring that copy up to date",
			run: withAdmin(takeBackup), flags: backupFlags, columns: backupColumns,
			details: "It has all that was acknowledged before it began. kept_bytes were in DIR."},
		{name: "restore", args: "DIR DATA_DIR", summary: "make a data directory from a backup", run: restoreBackup, flags: restoreFlags, offline: true,
			columns: backupColumns[:3],
			details: "DATA_DIR must be empty or missing. It becomes that of a single node."},
		{name: "verify", args: "DATA_DIR", summary: "check every file of a stopped broker or of a backup; changes nothing",
			run: verifyDir, offline: true, columns: columnList("level path offset sequence what")},
		{name: "dump", args: "FILE", summary: "print a file of the data directory as text", run: dumpFile, flags: dumpFlags, offline: true,
			details: "With --messages it prints the messages of a whole directory, also of a damaged one."},
		{name: "new-token", args: "FILE", summary: "write a random token into a new file and print its digest", run: newToken, offline: true},
		{name: "hash-token", summary: "print the digest line of a token read from standard input", run: hashToken, offline: true},
		{name: "bench", summary: "measure durable publishing and compare it with the device's limit", run: bench, flags: benchFlags,
			columns: columnList("connections in_flight per_second per_second_min per_second_max p50_us p99_us p999_us ratio ratio_min ratio_max"),
			details: "With --consume: " + strings.Join(consumeColumns, ", ") + ".\nWith --queue: " + strings.Join(queueColumns, ", ") + "."},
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
