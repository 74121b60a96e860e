package machine

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// textsMax bounds the texts of all groups: 16 MiB.
	textsMax = 1 << 16
	// With earlyTextsMax texts or more, only the text of a last attempt is
	// kept. So messages that wait long for a retry leave room for those that
	// die.
	earlyTextsMax = textsMax / 4
)

// nackText is the text of a NACK.
type nackText struct {
	size  uint8
	bytes [wire.MaxNackText]byte
}

// nackTexts keeps the last text of each ledger entry for its dead letter. A
// text is part of its entry: saveEntry comes before a change.
//
// Invariant: cursor.texts, byGroup and live count the texts of entries that
// were not removed. So what Apply keeps does not depend on how far Sweep is.
type nackTexts struct {
	texts   slab[nackText]
	byEntry map[*ledgerEntry]uint32
	byGroup map[op.GroupID]int
	live    int
}

// of returns the text of an entry, or nil. It is valid until the next Apply.
func (t *nackTexts) of(e *ledgerEntry) []byte {
	n := t.byEntry[e]
	if n == 0 {
		return nil
	}
	text := t.texts.at(n)
	return text.bytes[:text.size]
}

// offer keeps the text of a NACK that has returned e, if there is room.
func (t *nackTexts) offer(g *group, e *ledgerEntry, text []byte) {
	if len(text) > 0 && (t.live < earlyTextsMax || t.live < textsMax && e.state == DeliveryDead || t.byEntry[e] != 0) {
		t.set(g.cursors.find(e.partition), e, text)
	}
}

// set gives a text to e, which is an entry of c.
func (t *nackTexts) set(c *cursor, e *ledgerEntry, text []byte) {
	if t.byEntry == nil {
		t.byEntry, t.byGroup = map[*ledgerEntry]uint32{}, map[op.GroupID]int{}
	}
	n := t.byEntry[e]
	if n == 0 {
		n, _ = t.texts.get()
		t.byEntry[e] = n
		t.count(c, e.group, 1)
	}
	kept := t.texts.at(n)
	kept.size = uint8(copy(kept.bytes[:], text))
}

// count records that a cursor of group g has n texts more.
func (t *nackTexts) count(c *cursor, g op.GroupID, n int) {
	c.texts += int32(n)
	t.byGroup[g] += n
	t.live += n
}

// removeGroup ends the count of a group. Sweep frees its texts.
func (t *nackTexts) removeGroup(g op.GroupID) {
	t.live -= t.byGroup[g]
	delete(t.byGroup, g)
}

// free frees the text of an entry, and reports whether it had one.
func (t *nackTexts) free(e *ledgerEntry) bool {
	n := t.byEntry[e]
	if n != 0 {
		delete(t.byEntry, e)
		t.texts.put(n)
	}
	return n != 0
}

// checkTexts verifies the invariant of nackTexts.
func (l *ledger) checkTexts(groups []*group) error {
	t, live := &l.texts, 0
	for _, g := range groups {
		if g == nil || t.byEntry == nil {
			continue
		}
		before := live
		for p := g.cursors.next(0); p != noPartition; p = g.cursors.next(p + 1) {
			c, texts := g.cursors.find(p), 0
			for n := c.head; n != 0; n = l.at(n).next {
				texts += min(len(t.of(l.at(n))), 1)
			}
			if live += texts; texts != int(c.texts) {
				return fmt.Errorf("machine: partition %d of group %d has %d texts, %d counted", p, g.id, texts, c.texts)
			}
		}
		if live-before != t.byGroup[g.id] {
			return fmt.Errorf("machine: group %d has %d texts, %d counted", g.id, live-before, t.byGroup[g.id])
		}
	}
	if live != t.live || live > textsMax || t.texts.count > live+l.unfreed() {
		return fmt.Errorf("machine: %d texts, %d counted, %d in memory", live, t.live, t.texts.count)
	}
	return nil
}

// NackText returns the text that is kept for an unsettled message, or nil. It
// is valid until the next Apply.
func (v View) NackText(id op.GroupID, p op.PartitionID, s op.Sequence) []byte {
	_, c := v.cursor(id, p)
	n := v.m.ledger.find(c, s)
	if n == 0 {
		return nil
	}
	return v.m.ledger.texts.of(v.m.ledger.at(n))
}
