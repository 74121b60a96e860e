package recorder

import (
	"github.com/mortarmq/mortarmq/node/internal/history"
	"github.com/mortarmq/mortarmq/node/internal/table"
	"github.com/mortarmq/mortarmq/node/internal/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// Recorder is the machine's handle on the histories of all queues. Its rows are
// behind an interface for the reason that workflows.Table gives.
type Recorder struct {
	rows

	// HasTerms is false until someone asks for a history. Until then the
	// machine need not call Begin, RecordEnd and Finish.
	HasTerms bool
	Terms    history.Terms // the last ones
}

// Init makes r empty. It must not be copied afterwards.
func (r *Recorder) Init(host Host, meter *work.Meter) {
	*r = Recorder{rows: &tables{front: r, host: host, work: meter}}
}

// rows is implemented by tables, where each method has its comment.
type rows interface {
	SetTerms(terms history.Terms)
	Begin(o *op.Op)
	RecordEnd(ended op.Origin, last op.Sequence, state wire.JobState, reason wire.JobReason)
	Finish(res Result)

	KeepsHistory(id op.GroupID) bool
	Span(id op.TopicID) history.Span
	Entry(id op.TopicID, p op.PartitionID, seq op.Sequence) history.Entry
	HasJob(id op.TopicID, p op.PartitionID, seq op.Sequence, published, from uint64) bool

	Stored() []table.Stored
	Load(rows table.Stored, r *table.Reader)
	Check() error
	CountRows(note func(table string, rows int))
}

// Host is what the recorder needs of the machine. A method without a comment is
// as in workflows.Host or machine.View.
type Host interface {
	Version() uint8
	LogTime() op.LogMillis
	TopicPairs() int // how many pairs of topic ids were ever given
	TopicInfo(id op.TopicID) workflows.Topic
	QueueOf(id op.TopicID) op.GroupID
	HistoryMillis(id op.TopicID) uint64 // the topic's history_ms, or op.Unset
	FirstSeq(id op.TopicID, p op.PartitionID) op.Sequence
	LastSeq(id op.TopicID, p op.PartitionID) op.Sequence
	LastEventTime(id op.TopicID) uint64 // Unix ms
	GroupInfo(id op.GroupID) workflows.Group
	KeepInHistory(id op.GroupID) op.LogMillis
	JobInfo(job op.Origin) workflows.Job
	Entry(job op.Origin) workflows.Entry
	NameOf(job op.Origin) []byte
	Parent(job op.Origin) (workflows.ParentView, bool)
	HasSteps(job op.Origin) bool

	// AppendEvent gives the op a record in op.HistoryPartition. The value is
	// borrowed until the next op. Events below first are erased.
	AppendEvent(id op.TopicID, timestamp uint64, value []byte, first op.Sequence)
}

// Result is what the recorder needs of an op's result.
type Result struct {
	IsOK     bool
	Spared   bool       // a nack has counted no failed attempt
	TopicID  op.TopicID // of a topic that was created or deleted
	Appended Record     // zero for none
}

// Record is a record that an op has appended.
type Record struct {
	Topic     op.TopicID
	Partition op.PartitionID
	Sequence  op.Sequence
	Timestamp uint64 // Unix ms
}
