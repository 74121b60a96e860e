package machine

import (
	"bytes"
	"fmt"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Texts are counted in units of wire.MaxNackText bytes, rounded up. Below
// version 5 each has one.
const (
	// textsMax bounds the units of all groups below version 5: 16 MiB.
	textsMax = 1 << 16
	// With earlyTextsMax units or more, only the text of a last attempt is
	// kept. So messages that wait long for a retry leave room for those that
	// die.
	earlyTextsMax = textsMax / 4

	// From version 5 on the texts have 64 MiB. Beyond longTextsMax, those of
	// messages with attempts left are shortened to one unit.
	textsMaxFifth      = 1 << 18
	earlyTextsMaxFifth = textsMaxFifth / 8 * 7
	longTextsMax       = textsMaxFifth / 2
)

func textUnits(text []byte) int { return (len(text) + wire.MaxNackText - 1) / wire.MaxNackText }

// nackTexts keeps the last text of each ledger entry, for operators and for its
// dead letter. A text is part of its entry: saveEntry comes before a change.
//
// Invariant: cursor.texts, byGroup and live count the units of entries that
// were not removed. So what Apply keeps does not depend on how far Sweep is.
type nackTexts struct {
	byEntry map[*ledgerEntry][]byte
	byGroup map[op.GroupID]int
	live    int
	version *uint8 // of the log
}

// of returns the text of an entry, or nil. It is valid until the next Apply.
func (t *nackTexts) of(e *ledgerEntry) []byte { return t.byEntry[e] }

// offer keeps as much of the text of a NACK that has returned e as there is
// room for.
func (t *nackTexts) offer(g *group, e *ledgerEntry, text []byte) {
	if len(text) == 0 {
		return
	}
	all, short, long := textsMax, earlyTextsMax, 0
	if *t.version >= op.VersionFifth {
		all, short, long = textsMaxFifth, earlyTextsMaxFifth, longTextsMax
	}
	if e.state == DeliveryDead {
		short, long = all, all
	}
	own := textUnits(t.byEntry[e])
	if t.live-own+textUnits(text) > long {
		text = wire.ShortenText(text, wire.MaxNackText)
	}
	if t.live < short || own > 0 {
		t.set(g.cursors.Find(e.partition), e, text)
	}
}

// set gives a text to e, which is an entry of c.
func (t *nackTexts) set(c *cursor, e *ledgerEntry, text []byte) {
	if t.byEntry == nil {
		t.byEntry, t.byGroup = map[*ledgerEntry][]byte{}, map[op.GroupID]int{}
	}
	t.count(c, e.group, textUnits(text)-textUnits(t.byEntry[e]))
	t.byEntry[e] = bytes.Clone(text)
}

// count records that a cursor of group g has n units more.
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

// free frees the text of an entry, and returns its units.
func (t *nackTexts) free(e *ledgerEntry) int {
	units := textUnits(t.byEntry[e])
	delete(t.byEntry, e)
	return units
}

// checkTexts verifies the invariant of nackTexts.
func (l *ledger) checkTexts(groups []*group) error {
	t, live := &l.texts, 0
	for _, g := range groups {
		if g == nil || t.byEntry == nil {
			continue
		}
		before := live
		for p := g.cursors.Next(0); p != noPartition; p = g.cursors.Next(p + 1) {
			c, texts := g.cursors.Find(p), 0
			for n := c.head; n != 0; n = l.At(n).next {
				texts += textUnits(t.of(l.At(n)))
			}
			if live += texts; texts != int(c.texts) {
				return fmt.Errorf("machine: partition %d of group %d has %d texts, %d counted", p, g.id, texts, c.texts)
			}
		}
		if live-before != t.byGroup[g.id] {
			return fmt.Errorf("machine: group %d has %d texts, %d counted", g.id, live-before, t.byGroup[g.id])
		}
	}
	if live != t.live || live > textsMaxFifth || len(t.byEntry) > live+l.unfreed() {
		return fmt.Errorf("machine: %d texts, %d counted, %d in memory", live, t.live, len(t.byEntry))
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
	return v.m.ledger.texts.of(v.m.ledger.At(n))
}
