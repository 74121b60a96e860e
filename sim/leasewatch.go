package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// leaseWatch reads what the node sends, and checks when it delivers a message
// again: not before the lease of the last delivery is over, or the backoff or
// delay with which a client gave the message back. In the end check compares
// them.
//
// Its instants are of the nodes' uptime (world.uptime). Log time, on which
// the broker's due times are based, runs with it and stands still while the
// node is down.
type leaseWatch struct {
	blindCheck
	w *world

	last  map[ownedMessage]uint64 // the delivery that was sent last to the message's owner
	pairs []deliveryPair
	sent  map[uint64]sending // by delivery

	givenBack map[uint64]giveBack // retries and releases, by delivery
	renewed   map[uint64]clock.Instant
	// released says when a library sent a release, in world time. The history
	// has one of its own accord only from the answer on.
	released map[uint64]clock.Instant
	// working has the deliveries to clients that announce MARKS_WORK. It is
	// true for those that the client said it works on, whatever the answer was.
	working map[uint64]bool
	revokes []openRevoke
}

// ownedMessage is a message with the subscription that it is delivered to.
type ownedMessage struct {
	topic, partition uint16
	ownership        uint64
	sequence         uint64
	term             int
	conn             net.ConnID
	subscription     uint16
}

// sending says when a delivery was sent, and in which term.
type sending struct {
	uptime clock.Instant
	term   int
	at     clock.Instant // of the world

	// lateWatch knows the subscription, and sets these.
	scope scope
	lease clock.Duration // at least
}

// deliveryPair is a delivery, and the next one of the same message to the same
// owner.
type deliveryPair struct {
	before, after uint64
	sequence      uint64
	at            clock.Instant // of the world
}

// giveBack says when a client gave a delivery back, in which term, and
// with which delay.
type giveBack struct {
	uptime clock.Instant
	term   int
	delay  clock.Duration
}

// rounding is the most that a span can lose because log time counts it in
// milliseconds.
const rounding = 2 * clock.Millisecond

func newLeaseWatch(w *world) leaseWatch {
	return leaseWatch{
		w: w, last: map[ownedMessage]uint64{}, sent: map[uint64]sending{}, released: map[uint64]clock.Instant{},
		givenBack: map[uint64]giveBack{}, renewed: map[uint64]clock.Instant{}, working: map[uint64]bool{},
	}
}

// frameSent reads deliveries and notices.
func (l *leaseWatch) frameSent(n *simNode, conn net.ConnID, f wire.Frame) {
	switch f.Op {
	case wire.OpMsg:
		l.observeMsg(n, conn, f.Payload)
	case wire.OpNotice:
		l.observeNotice(n, f.Payload)
	default:
	}
}

func (l *leaseWatch) observeMsg(n *simNode, conn net.ConnID, payload []byte) {
	var m wire.Msg
	if err := m.Decode(payload); err != nil {
		l.w.fail(PropertyProtocol, "the node sends a MSG that does not decode: %v", err)
		return
	}
	l.sent[m.DeliveryID] = sending{uptime: l.w.uptime(), term: n.term, at: l.w.now, lease: l.w.settings.shortestLease()}
	k := ownedMessage{m.TopicID, m.Partition, m.OwnershipEpoch, m.Sequence, n.term, conn, m.SubscriptionID}
	if before, ok := l.last[k]; ok {
		l.pairs = append(l.pairs, deliveryPair{before, m.DeliveryID, m.Sequence, l.w.now})
	}
	l.last[k] = m.DeliveryID
}

// onGivenBack runs when a client gives a delivery back, to have the message
// again.
func (l *leaseWatch) onGivenBack(delivery uint64, delay clock.Duration) {
	l.givenBack[delivery] = giveBack{l.w.uptime(), l.w.leader.term, delay}
}

// onRenewed runs when a PROGRESS was answered with OK. The lease runs from when
// it was asked for.
func (l *leaseWatch) onRenewed(delivery uint64, asked clock.Instant) {
	l.renewed[delivery] = max(l.renewed[delivery], asked)
}

// onDeliveredToMarking runs when a delivery arrives at a client that announces
// MARKS_WORK.
func (l *leaseWatch) onDeliveredToMarking(delivery uint64) { l.working[delivery] = false }

// onWorking runs when a client says that it works on a delivery.
func (l *leaseWatch) onWorking(delivery uint64) { l.working[delivery] = true }
