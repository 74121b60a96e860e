package node

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/wire"
)

// newLetters returns a topic t without retention that has four dead letters.
func newLetters(t *testing.T) *retained {
	r := newRetained(t, "")
	r.fill(4)
	r.p.join(r.id, "g", 1, 10)
	for _, m := range r.p.consume(4) {
		r.p.nack(&m, wire.NackReject, 0)
	}
	r.want(5*clock.Second, "t.dlq", 1)
	return r
}

func letter(seq uint64) operator.Letters { return operator.Letters{Some: true, First: seq, Last: seq} }

// Goal: by default, redriven and purged dead letters go after the grace period,
// also under a new leader, and live ones stay.
func TestSpentDeadLettersAreRemoved(t *testing.T) {
	r := newLetters(t)
	answerTo(r, operator.Redrive{Topic: "t", Letters: letter(1)})
	answerTo(r, operator.Purge{Topic: "t", Letters: letter(2)})
	r.want(50*clock.Second, "t.dlq", 1)
	r.want(20*clock.Second, "t.dlq", 3)
	r.want(5*clock.Minute, "t.dlq", 3)
	answerTo(r, operator.Purge{Topic: "t"})
	r.kill()
	r.want(70*clock.Second, "t.dlq", 5)
}

// Goal: a group of NAME.dlq still gets the letters that were purged.
func TestSpentDeadLettersWaitForGroups(t *testing.T) {
	r := newLetters(t)
	audit := r.connect()
	audit.join(r.id+1, "audit", 1, 10)
	answerTo(r, operator.Purge{Topic: "t"})
	r.want(3*clock.Minute, "t.dlq", 1)
	answerTo(r, operator.PurgeGroup{Group: "audit"})
	r.want(70*clock.Second, "t.dlq", 5)
}

// Goal: a spent dead letter behind a live one is erased, with or without an age
// limit that neither has reached.
func TestSpentDeadLettersBehindLiveOnes(t *testing.T) {
	for _, millis := range []uint64{0, 86_400_000} {
		f := newFlows(t, erasing(takesSettled))
		f.set("q", op.SettingDeadLetterRetention, millis)
		for range 3 {
			f.reject(f.newJob())
		}
		answerTo(f, operator.Purge{Topic: "q", Letters: letter(2)})
		f.pass(5 * clock.Minute)
		letters, _ := f.node.view.TopicByName([]byte("q.dlq"))
		f.equal([2]op.Sequence{f.node.view.Retention().NextKept(letters.ID, 0, 1), f.node.view.Retention().NextKept(letters.ID, 0, 2)}, [2]op.Sequence{1, 3})
	}
}
