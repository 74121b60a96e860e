package operator

// This file has the last part of a reset. It purges the group's dead letters of
// the messages that the group now reads again (broker.md, "Replays").
//
// The purges follow the reset in the log, so a letter is discarded only when
// its message is sure to be delivered. A reset that is interrupted leaves
// letters behind, and repeating it purges them.

import (
	"cmp"
	"strings"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// TextLettersStay ends the error of a reset that has failed in its last part.
const TextLettersStay = "the group was reset, but may still have dead letters of the messages that it gets again: repeat the reset"

const textLettersScattered = "some dead letters stay although the group gets their messages again, so do not redrive those: " +
	"they lie in too many separate ranges between other dead letters"

// hasLetters reports whether g has ever written a dead letter in a partition.
// The reset of other groups need not read the dead letters of their topic.
func (c *resetting) hasLetters(g machine.GroupView, p op.PartitionID) bool {
	cursor, _ := c.view.Cursor(g.ID, p)
	return cursor.DLQ > 0
}

// noteLetters is called when the reset of a partition has just been applied. A
// letter that is written after that belongs to the replay, and must stay.
func (c *resetting) noteLetters(p op.PartitionID, next op.Sequence) {
	g, _ := c.view.Group(c.group)
	if c.view.IsReplayed(g.ID, p, next) && c.hasLetters(g, p) {
		plan := &c.reset.partitions[p]
		plan.letter, plan.lastLetter = c.view.Retention().SpentTo(g.Topic.Twin(), p), c.view.LastSeq(g.Topic.Twin(), p)
	}
}

// purgeLetters continues until the turn's budget is spent or a record has to be
// read from disk. It ends the change after the last dead letter.
func (c *resetting) purgeLetters(g machine.GroupView) {
	c.reset.purges = true
	c.work.Visit(len(c.reset.partitions))
	for p := range op.PartitionID(len(c.reset.partitions)) {
		for plan := &c.reset.partitions[p]; plan.letter < plan.lastLetter; {
			if c.inFlight >= redriveMax || c.yield() {
				return
			}
			c.work.Visit(1)
			seq := c.view.Retention().NextKept(g.Topic.Twin(), p, plan.letter+1)
			if seq <= plan.lastLetter && !c.purgeIfReplayed(g, p, seq) {
				return
			}
			plan.letter = seq
		}
	}
	c.ended = true
}

// purgeIfReplayed purges one dead letter if it is live, and g gets its message
// again. It returns false if the letter has to be tried again in a later turn,
// or if the change has ended. A damaged letter stays.
func (c *resetting) purgeIfReplayed(g machine.GroupView, p op.PartitionID, seq op.Sequence) bool {
	if c.view.DeadLetter(g.Topic.Twin(), p, seq) != machine.DeadLetterLive {
		return true
	}
	rec, found := c.record(g.Topic.Twin(), p, seq)
	if found != session.LookupHit {
		return found != session.LookupPending
	}
	// A second reset may be under way, which begins before its own target. So
	// the message must be covered by this one too.
	original := rec.Original()
	if !isFromGroup(g.Name, &rec) || uint64(original) < c.a.Sequences[p] || !c.view.IsReplayed(g.ID, p, original) {
		return true
	}
	code := c.propose(&op.Op{Kind: op.KindPurge, Variant: op.VariantSelected, Topic: g.Topic.Twin(), Partition: p, Sequence: seq})
	switch code {
	case wire.CodeOK:
		c.node.Coverage().Reach("node.reset_purges_letter")
	case wire.CodeBackpressure:
		c.Next = c.node.Now().Add(changePause)
	default:
		c.end(code, "")
	}
	return code == wire.CodeOK
}

// onPurged turns a purge that is beyond the limit on ranges into a warning,
// because repeating the reset would not help.
func (c *resetting) onPurged(o *op.Op, res *machine.Result) bool {
	isScattered := o.Kind == op.KindPurge && res.Code == wire.CodeQuotaExceeded
	if isScattered && !strings.HasSuffix(c.a.Warning, textLettersScattered) {
		c.a.Warning = strings.TrimPrefix(c.a.Warning+"; "+textLettersScattered, "; ")
	}
	return isScattered
}

// reportLetters says in the error of a reset that the group has moved all the
// same.
func (c *resetting) reportLetters() {
	if c.reset.purges && c.Reply.Code != wire.CodeOK {
		c.Reply.Message = cmp.Or(c.Reply.Message, c.Reply.Code.String()) + "; " + TextLettersStay
	}
}
