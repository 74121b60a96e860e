//go:build linux || darwin

package compat

import (
	"bytes"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// The requests of the workflow in the queue "claims". The scan is larger than
// any value of format version 8.
var (
	saveScan = request{
		Action: wire.WorkflowSave, Name: "scan", Checked: true,
		Value: []byte(`"` + strings.Repeat("z", 600<<10) + `"`), Facts: []byte(`{"input":"138"}`),
	}
	beginPayment = request{Action: wire.WorkflowBeginStep, Name: "pay", Checked: true}
	askApproval  = request{Action: wire.WorkflowWaitSignal, Name: "approve", Signal: "approve", Checked: true, Question: true}
)

var honoursFacts = client.ReceiveOptions{WorkflowLevel: wire.LevelFinalFailures}

// fillClaims is the part of fill that needs format version 9.
func (o operator) fillClaims(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()
	do("", "topics create claims@ --queue"+keep)

	// The signal comes before its question, so it must never answer it.
	do("asking\n", "pub claims@ --task refund --name asking")
	job := w.take("claims", "asking", honoursFacts)
	w.change(job, saveScan)
	w.change(job, beginPayment)
	do("", "jobs signal claims@ --name asking approve 1")
	w.change(job, askApproval)

	do("", "limits pause claims@ acme")
	do("paused\n", "pub claims@ --key acme")
}

// finishClaims fails unless the large value, facts, begun step, question and
// paused key that fillClaims has left are intact.
func (o operator) finishClaims(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()

	do("", "jobs signal claims@ --name asking approve 2")
	job := w.take("claims", "asking", honoursFacts)
	scan := w.steps("claims", job.JobID())[0]
	if !bytes.Equal(scan.Value, saveScan.Value) || !bytes.Equal(scan.Facts, saveScan.Facts) {
		o.t.Fatalf("the step %s has %d bytes and the facts %s", scan.Name, len(scan.Value), scan.Facts)
	}
	says(o.t, do("", "jobs show claims@ --name asking"), beginPayment.Name)
	w.answers(job, askApproval, "2")
	w.ack(job)

	do("", "limits resume claims@ acme")
	w.ack(w.receive("claims", "", "paused/1")...)
}
