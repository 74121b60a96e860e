package core

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// directory maps the topic names that producers and consumers use to the
// broker's ids. An id is valid for the data of one broker only. So each name in
// use is looked up again on every new connection, and whenever the broker
// refuses its id as UNKNOWN_TOPIC (protocol.md, "On every new connection"). A
// name that is gone is looked up for some time, with growing pauses. Until it
// is found nothing is published or subscribed under it (C11). A broker that
// does not know LOOKUP cannot be asked, and its first answer counts.
//
// The directory also sends the DECLARE requests of the application.
type directory struct {
	*env
	conn       *connection
	publisher  *publisher
	subscriber *subscriber

	identity brokerIdentity
	topics   []*topic       // in order of their first use
	calls    []*declareCall // in order of their first sending
}

// topic is a name that producers or consumers use, with the id and the number
// of partitions that the broker returned for it.
type topic struct {
	name       string
	id         uint16
	partitions uint16
	void       bool          // id and partitions belong to other data than this broker's
	goneUntil  clock.Instant // until when the name, which is gone, is looked up again; 0: it was found
	missing    bool          // it was not found by then
	checkedOn  net.ConnID    // the connection that last confirmed id and partitions; 0 while they are in doubt
	lookUp     *declareCall  // the look-up under way, or the next one
	users      int           // number of producers and consumers
}

// is reports whether res names the same topic as t. A topic that was seen to be
// deleted never matches, even if a new one has got its id.
func (t *topic) is(res wire.DeclareResult) bool {
	return t.id == res.TopicID && t.partitions == res.PartitionCount && !t.void && t.goneUntil == 0
}

// goneTime is how long a name that is gone is looked up again. An operator or a
// script may be between deleting the topic and creating it.
const goneTime = 5 * clock.Second

// usable reports whether the topic's id may be used on this connection.
func (d *directory) usable(t *topic) bool {
	return t.lookUp == nil && (!d.conn.server.known || t.checkedOn == d.conn.id && !t.missing)
}

// connected looks up every name on a new connection. void says that its broker
// has other data than the last one.
func (d *directory) connected(void bool) {
	for _, t := range d.topics {
		t.void = t.void || void
		d.lookUp(t)
	}
}

// join returns the topic of a producer or consumer that begins to use a name,
// after the broker has answered its DECLARE k with res. It returns nil if
// others already use the name under another id. Then a look-up is sent before k
// is repeated. It is answered after everything that they have in flight.
func (d *directory) join(k *declareCall, res wire.DeclareResult) *topic {
	for _, t := range d.topics {
		if t.name != k.name {
			continue
		}
		if t.is(res) {
			if t.lookUp == nil { // else the answer to the look-up decides
				t.checkedOn, t.missing = d.conn.id, false
			}
			t.users++
			return t
		}
		if d.conn.server.known {
			d.lookUp(t)
			k.due = t.lookUp.due
			return nil
		}
	}
	t := &topic{name: k.name, id: res.TopicID, partitions: res.PartitionCount, checkedOn: d.conn.id, users: 1}
	d.topics = append(d.topics, t)
	return t
}

// leave ends the use of a topic by one producer or consumer. t may be nil.
func (d *directory) leave(t *topic) {
	if t == nil {
		return
	}
	if t.users--; t.users > 0 {
		return
	}
	if k := t.lookUp; k != nil {
		k.abandoned, t.lookUp = true, nil
		if !k.inFlight {
			d.remove(k)
		}
	}
	for i, other := range d.topics {
		if other == t {
			d.topics = append(d.topics[:i], d.topics[i+1:]...)
			return
		}
	}
}

// lookUp asks the broker for a topic's id, unless a look-up is under way.
// Requests are answered in order. So when the answer comes, everything that was
// sent under the old id is answered.
func (d *directory) lookUp(t *topic) {
	t.checkedOn = 0
	if t.lookUp == nil {
		t.lookUp = &declareCall{topic: t, name: t.name, mustExist: true, due: d.now}
		d.calls = append(d.calls, t.lookUp)
	}
}

// lookedUp handles the end of a look-up. It has found the same topic as before,
// or another one of that name, or none.
func (d *directory) lookedUp(t *topic, res wire.DeclareResult, err Err) {
	if err.Code == wire.CodeUnknownTopic && d.lookUpAgain(t) {
		return
	}
	t.lookUp = nil
	if err.Failed() {
		t.missing, t.checkedOn = true, d.conn.id
		d.publisher.topicGone(t, err)
		d.subscriber.topicGone(t, err)
		return
	}
	void, same := t.void, t.is(res)
	t.id, t.partitions, t.void, t.goneUntil, t.missing = res.TopicID, res.PartitionCount, false, 0, false
	t.checkedOn = d.conn.id
	if same {
		d.publisher.topicConfirmed(t)
		d.subscriber.topicConfirmed(t)
	} else {
		d.publisher.topicReplaced(t)
		d.subscriber.topicReplaced(t, void)
	}
}

// lookUpAgain repeats a look-up that has found no topic. It returns false when
// the time for that is over. Meanwhile publishes wait, and consumers have no
// membership.
func (d *directory) lookUpAgain(t *topic) bool {
	if t.goneUntil == 0 {
		t.goneUntil = d.now.Add(goneTime)
	}
	k := t.lookUp
	switch {
	case t.void && k.mustExist && d.mayCreate(t):
		// The broker has other data than before. The users of the name start
		// over there, and that includes creating the topic.
		k.mustExist, k.due = false, d.now
		k.queue = slices.ContainsFunc(d.publisher.producers, func(p *producer) bool { return p.topic == t && p.queue })
	case k.due < t.goneUntil: // the request left before the deadline, so ask once more
		k.failures++
		k.due = min(d.now.Add(d.backoff(k.failures)), t.goneUntil)
	default:
		return false
	}
	d.calls = append(d.calls, k)
	d.subscriber.topicDeleted(t)
	return true
}

// mayCreate reports whether a user of the topic would have created it.
func (d *directory) mayCreate(t *topic) bool {
	for _, p := range d.publisher.producers {
		if p.topic == t && !p.mustExist {
			return true
		}
	}
	for _, s := range d.subscriber.consumers {
		if s.topic == t && !s.opt.MustExist {
			return true
		}
	}
	return false
}
