//go:build linux || darwin

package compat

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a job that began to wait for a late answer under a release gets that
// answer once the format is upgraded. While the node is pinned, the signal is
// rejected as before, so the release can still read the log.
func TestEscalationAcrossUpgrade(t *testing.T) { againstLastRelease(t, testEscalationAcrossUpgrade) }

func testEscalationAcrossUpgrade(t *testing.T, r release, old, now programs) {
	if r.format < feature.StepFacts || r.format >= feature.LateSignals {
		t.Skip("it has no questions, or accepts late answers itself")
	}
	timeOut, escalate := askApproval, request{Action: wire.WorkflowWaitFirst, Name: "late", Checked: true}
	timeOut.Timeout = new(time.Duration(0))
	escalate.Signals = []string{"approve", "reject"}
	const approve = "jobs signal orders --name asking approve 7"
	isRejected := func(p programs, b *broker) {
		t.Helper()
		says(t, p.run(t, p.against(b).env, "", "mortarmq "+approve).said, "question is closed")
	}

	dir := t.TempDir()
	b := old.start(t, dir).ready()
	o := old.against(b)
	o.do("", "topics create orders --queue")
	o.do("asking\n", "pub orders --task refund --name asking")
	w := o.worker("")
	job := w.take("orders", "asking", honoursFacts)
	w.change(job, timeOut)
	w.change(job, escalate)
	w.Close()
	isRejected(old, b)
	b.stop()

	b = now.start(t, dir, r.pin()).ready()
	isRejected(now, b)
	b.kill()

	o = now.against(now.start(t, dir).ready())
	o.do("", approve)
	w = o.worker("")
	defer w.Close()
	job = w.take("orders", "asking", honoursFacts)
	w.answers(job, escalate, "7")
	w.ack(job)
}
