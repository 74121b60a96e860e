package api

import (
	"fmt"
	"time"
)

// Damage is a damaged partition, which takes no new records. DiagnosticID
// appears in the log line that locates the damage, and in the errors that the
// damage causes.
type Damage struct {
	Topic        string `json:"topic"`
	Partition    uint16 `json:"partition"`
	DiagnosticID string `json:"diagnostic_id"`
	Path         string `json:"path"`
	Offset       int64  `json:"offset"`
	Sequence     Uint64 `json:"sequence"`
	What         string `json:"what"`
}

func (d Damage) String() string {
	return fmt.Sprintf("%s offset %d sequence %d: %s; diagnostic id %s", d.Path, d.Offset, d.Sequence, d.What, d.DiagnosticID)
}

// Topic is an item of /v1/topics.
type Topic struct {
	Name         string   `json:"name"`
	Partitions   uint16   `json:"partitions"`
	State        string   `json:"state"`
	CreatedEpoch uint32   `json:"created_epoch"`
	TopicID      uint16   `json:"topic_id"`
	LastSeqs     []Uint64 `json:"last_seqs"`
	Damaged      []Damage `json:"damaged,omitempty"`

	// These fields mean the same as in Queue. Only a queue has a Backlog.
	Kind            string   `json:"kind,omitempty"`
	Order           string   `json:"order,omitempty"`
	DeadLetterTopic string   `json:"dead_letter_topic,omitempty"`
	DeadLetters     uint64   `json:"dead_letters"`
	Backlog         *Backlog `json:"backlog,omitempty"`

	// Disk lists the topic's disk usage by kind of data. Kinds that take no
	// space are omitted.
	Disk []DiskUse `json:"disk,omitempty"`

	// These fields are omitted in a list of topics.
	Attributes map[string]string `json:"attributes,omitempty"`
	Settings   []Setting         `json:"settings,omitempty"`
	Items      []TopicPartition  `json:"items,omitempty"`
}

// DiskUse is the space that one kind of a topic's data takes on the leader.
type DiskUse struct {
	// Kind is messages, results, steps, streams, history, dead_letters or
	// dead_letter_results.
	Kind  string `json:"kind"`
	Bytes uint64 `json:"bytes"`
	// FreedBy names the settings that limit how much of this data is kept.
	FreedBy []string `json:"freed_by"`
}

// TopicPartition describes the messages that a partition stores. If it is
// empty, FirstSeq is above LastSeq.
type TopicPartition struct {
	Partition uint16 `json:"partition"`
	FirstSeq  Uint64 `json:"first_seq"`
	LastSeq   Uint64 `json:"last_seq"`
	Bytes     uint64 `json:"bytes"`    // the stored size of its messages
	Messages  Uint64 `json:"messages"` // the count from FirstSeq on, minus the messages that retention has removed
	// HeldBy is the message that keeps retention from removing more, or nil if
	// nothing does.
	HeldBy *Holder `json:"held_by,omitempty"`
}

// Holder is the first message of a partition that retention may not remove.
type Holder struct {
	Sequence Uint64 `json:"sequence"`
	// Reason is "delayed" if the message is not due, "queue" if the topic's
	// default group has not settled it, and "group" if another group has not.
	Reason string `json:"reason"`
	Group  string `json:"group,omitempty"`
}

// Record is an item of /v1/tail.
type Record struct {
	Partition   uint16 `json:"partition"`
	Sequence    Uint64 `json:"sequence"`
	Time        string `json:"time"`
	ProducerID  Uint64 `json:"producer_id"`
	ProducerSeq Uint64 `json:"producer_seq"`
	// Job is the message's job id, if its topic has a shared group.
	Job string `json:"job,omitempty"`
	Content
	Options
	// At is the due time of a message that is still delayed, and Name the name
	// of a job that has not ended.
	At   string `json:"at,omitempty"`
	Name string `json:"name,omitempty"`
	// OnlyForGroup is set on a message that the retry of a dead letter has
	// republished for a single group. It names that group, and is empty for a
	// default group. A client that tails the topic has seen the message before,
	// and should skip it.
	OnlyForGroup *string `json:"only_for_group,omitempty"`
}

// Tail is the body of /v1/tail. Pass Next as the parameter "from" to continue.
type Tail struct {
	Items []Record `json:"items"`
	Next  []Uint64 `json:"next"`
	// Removed counts the messages that were asked for and are skipped, because
	// retention has removed them.
	Removed uint64 `json:"removed,omitempty"`
}

// FormatTime formats a time as all responses do: RFC 3339 in UTC, to the
// millisecond.
func FormatTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

// FormatMillis is FormatTime for Unix milliseconds.
func FormatMillis(ms uint64) string { return FormatTime(time.UnixMilli(int64(ms))) }
