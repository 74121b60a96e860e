package machine

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/node/op"
)

// heap returns the bytes that are in use on the heap.
func heap() uint64 {
	var s runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&s)
	return s.HeapAlloc
}

// apply applies o without a check of the state, which may be large.
func (l *log) apply(o op.Op) (res Result) {
	l.h.Number++
	l.m.Apply(&l.h, &o, &res)
	return res
}

// idleGroups makes groups on a topic, whose one member joins and leaves.
func (l *log) idleGroups(id op.TopicID, n int, start uint8) {
	for i := range n {
		l.id++
		r := l.apply(op.Op{Kind: op.KindJoin, Name: fmt.Appendf(nil, "g%d", i), Topic: id, StartPolicy: start, Member: op.MemberID(op.MakeID(1, l.id))})
		l.apply(op.Op{Kind: op.KindLeave, Group: r.Group, Member: r.Member})
	}
}

// BenchmarkIdleGroups is the memory of 4000 idle groups on 1024 partitions.
func BenchmarkIdleGroups(b *testing.B) {
	for b.Loop() {
		l := newLog(b, op.Settings{})
		id := l.topic("t", 1024)
		for p := range op.PartitionID(1024) {
			l.apply(op.Op{Kind: op.KindPublish, Topic: id, Partition: p})
		}
		before := heap()
		l.idleGroups(id, 4000, startEarliest)
		b.ReportMetric(float64(heap()-before)/(1<<20), "MiB")
		runtime.KeepAlive(l)
	}
}

// BenchmarkEmptyTopics is the memory of 2000 topics of 1024 partitions.
func BenchmarkEmptyTopics(b *testing.B) {
	for b.Loop() {
		l := newLog(b, op.Settings{})
		before := heap()
		for i := range 2000 {
			l.apply(op.Op{Kind: op.KindTopicCreate, Name: fmt.Appendf(nil, "t%d", i), Partitions: 1024})
		}
		b.ReportMetric(float64(heap()-before)/(1<<20), "MiB")
		for i := range 2000 {
			l.apply(op.Op{Kind: op.KindPublish, Topic: op.TopicID(2*i + 1), Partition: 7})
		}
		b.ReportMetric(float64(heap()-before)/(1<<20), "MiB-with-a-message-each")
		runtime.KeepAlive(l)
	}
}

// unsettled makes a group with 65 536 unsettled messages in each partition.
func (l *log) unsettled(id op.TopicID, partitions op.PartitionID) (op.GroupID, op.MemberID) {
	g, member := l.join("g", id)
	for p := range partitions {
		for range 65_536 {
			l.apply(op.Op{Kind: op.KindPublish, Topic: id, Partition: p})
		}
		l.apply(op.Op{Kind: op.KindDeliver, Group: g, Partition: p, Sequence: 1, Count: 65_536, Delivery: op.DeliveryID(p)<<20 + 1, Ownership: 1})
	}
	return g, member
}

// reportSweep frees what was removed, and reports how long a turn of it takes.
func (l *log) reportSweep(b *testing.B) {
	var turns []time.Duration
	for more := true; more; {
		begin := time.Now()
		more = l.m.Sweep()
		turns = append(turns, time.Since(begin))
	}
	slices.Sort(turns)
	b.ReportMetric(float64(turns[len(turns)/2].Microseconds())/1000, "ms-sweep-p50")
	b.ReportMetric(float64(turns[len(turns)*99/100].Microseconds())/1000, "ms-sweep-p99")
}

// BenchmarkDeleteTopic is the Apply that deletes a topic with as many producers
// as there may be.
func BenchmarkDeleteTopic(b *testing.B) {
	for b.Loop() {
		l := newLog(b, op.Settings{})
		id := l.topic("t", 4)
		for i := range withDefaults(op.Settings{}).ProducerWindowBytes / dedupWindowCost {
			if r := l.apply(op.Op{Kind: op.KindPublish, Topic: id, Partition: op.PartitionID(i % 4), ProducerID: i + 1, ProducerSeq: 1}); !r.Append.Present {
				b.Fatal(i, r)
			}
		}
		begin := time.Now()
		l.apply(op.Op{Kind: op.KindTopicDelete, Name: []byte("t")})
		b.ReportMetric(float64(time.Since(begin).Microseconds())/1000, "ms-delete")
		l.reportSweep(b)
	}
}

// BenchmarkDeleteGroup is the Apply that deletes a group with 65 536 unsettled
// messages in each of 64 partitions.
func BenchmarkDeleteGroup(b *testing.B) {
	for b.Loop() {
		l := newLog(b, op.Settings{})
		g, member := l.unsettled(l.topic("t", 64), 64)
		l.apply(op.Op{Kind: op.KindLeave, Group: g, Member: member})
		begin := time.Now()
		l.apply(op.Op{Kind: op.KindGroupDelete, Group: g})
		b.ReportMetric(float64(time.Since(begin).Microseconds())/1000, "ms-delete")
		l.reportSweep(b)
	}
}
