package catchup

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// Donor is the source of records for the repairer of one other node. It reads
// them as a consumer does. So they are committed and verified, and it does not
// matter where this node keeps them, or what else is damaged here.
type Donor struct {
	env  *Env
	to   int
	want Message // the last request, until it is answered
}

// NewDonor returns the record source for the node with the index to.
func (e *Env) NewDonor(to int) *Donor { return &Donor{env: e, to: to} }

// Receive takes a message of the Mender.
func (d *Donor) Receive(m *Message) { d.want, d.want.data = *m, nil }

// Tick is called in each turn, after the inputs. It answers with one chunk or
// one record. from is nil while the node recovers.
func (d *Donor) Tick(from *store.Store) {
	if d.want.kind != kindWant {
		return
	}
	m := d.want
	// Topic ids are reused, so on a node that lags the id may be another
	// topic's.
	has := from != nil && m.file.topic != format.SharedTopic && m.file.isIn(from)
	for seq := m.file.first; has && seq <= uint64(m.offset); seq++ {
		rec, status := from.Read(m.file.topic, m.file.partition, op.Sequence(seq))
		if status == segment.Pending && len(m.data) == 0 {
			return
		}
		if status != segment.Hit || len(m.data) > 0 && int64(len(m.data)+rec.Size()) > m.size {
			break
		}
		m.data = rec.Append(m.data)
	}
	m.kind, d.want = kindRecords, Message{}
	d.env.send(d.to, m)
}
