package cli

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// producerIDOf returns the producer id for the text of --producer-id: a number
// is itself, a name is hashed, and "" is 0.
func producerIDOf(text string) uint64 {
	if id, err := strconv.ParseUint(text, 10, 64); text == "" || err == nil && id > 0 {
		return id
	}
	sum := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// keylessRun is how many messages without a key go to one partition in a row.
// It must never change, or a load could not be repeated by another version.
const keylessRun = 32

// repeatableLoad publishes so that the same input gives each message the same
// partition and producer sequence in every run.
//
// The broker answers SEQ_EXPIRED for a message that it stored long ago, and
// also if it has forgotten the producer. It stores sequences without holes, so
// a later OK in the partition proves that the message is stored. Until then the
// message is in doubt. None is at the end of a complete repeat, because each
// partition's last message is new or within the deduplication window.
type repeatableLoad struct {
	producer *client.Producer
	counts   *pubCounts
	keyless  uint64          // messages without a key so far, from a start that the id gives
	inDoubt  []atomic.Uint64 // by partition
}

func newRepeatableLoad(p *client.Producer, id uint64, n *pubCounts) *repeatableLoad {
	return &repeatableLoad{producer: p, counts: n, keyless: id >> 1 % wire.MaxPartitions * keylessRun, inDoubt: make([]atomic.Uint64, p.Partitions())}
}

func (l *repeatableLoad) publish(ctx context.Context, m client.Message) error {
	part := wire.Partition(m.Key, uint16(len(l.inDoubt)))
	if len(m.Key) == 0 && m.Name != "" {
		part = wire.Partition([]byte(m.Name), uint16(len(l.inDoubt)))
	} else if len(m.Key) == 0 {
		part = uint16(l.keyless / keylessRun % uint64(len(l.inDoubt)))
		l.keyless++
	}
	m.Partition = client.InPartition(part)
	return l.producer.PublishAsync(ctx, m, l.counts.ids.expect(func(r client.Result, err error) {
		if err == nil {
			proven := l.inDoubt[part].Swap(0)
			l.counts.deduplicated.Add(proven)
			l.counts.acknowledged.Add(proven)
		} else if code, _ := client.CodeOf(err); code == wire.CodeSeqExpired {
			l.inDoubt[part].Add(1)
			return
		}
		l.counts.recordResult(r, err)
	}))
}

// end counts the messages that are still in doubt as failed.
func (l *repeatableLoad) end() error {
	n := uint64(0)
	for i := range l.inDoubt {
		n += l.inDoubt[i].Swap(0)
	}
	if l.counts.failed.Add(n) > n || n == 0 { // another failure is the cause
		return nil
	}
	return fmt.Errorf("SEQ_EXPIRED: the broker cannot tell whether it has %s: "+
		"this --producer-id was used for a longer input, or was forgotten meanwhile", plural(n, "message"))
}
