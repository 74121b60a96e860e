//go:build linux || darwin

package cli

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

// Goal: the ids of pub name the jobs in the order of the input, and each
// command says what it has done, or why it has not.
func TestJobs(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	b.steps([]step{{"topics create q --queue --partitions 3 --set delivery_max_attempts=1", exitOK, "created"}})
	ids := strings.Fields(b.exec("a:good\nb:bad\nc:unwanted\n", "pub q --print-ids --key-separator :").out)
	if len(ids) != 3 {
		t.Fatal(ids)
	}
	b.steps([]step{
		{"jobs show q " + ids[2], exitOK, "value\tunwanted"},
		{"jobs show q q:" + ids[2], exitOK, "value\tunwanted"}, // as django.tasks writes an id
		{"erase q q:" + ids[2] + " --dry-run", exitOK, "q"},
		{"jobs signal q " + ids[2] + " go 17 --id a", exitOK, "\tfalse"},
		{"jobs signal q " + ids[2] + " go 17 --id a", exitOK, "\ttrue"},
		{"jobs signal q " + ids[2] + " go yes", exitUsage, "must be JSON"},
		{"jobs signal q go", exitUsage, "name one job"},
		{"jobs show q " + ids[2], exitOK, "pending_signal\tgo"},
		{"jobs retry q --state delayed --skip-failed", exitUsage, "needs the id"},
		{"jobs cancel q " + ids[2], exitOK, "\tcancelled\t"},
		{"jobs cancel q", exitUsage, "name one job"},
		{"jobs cancel q " + ids[0] + " --state ready", exitUsage, "name one job"},
	})
	o := b.work(t.Context(), "q --until-end", `echo $MORTARMQ_JOB; [ $(cat) = good ] || { printf 'Traceback\n  line 1\nKeyError\n' >&2; exit 1; }`)
	if !strings.Contains(o.out, ids[0]) || strings.Contains(o.out, ids[2]) {
		t.Errorf("%+v", o)
	}
	b.eventually("jobs list q --state dead", ids[1], "KeyError")
	b.steps([]step{
		{"jobs show q " + ids[0], exitOK, "state\tdone"},
		{"jobs show q " + ids[1], exitOK, "error\tTraceback\nerror\t  line 1\nerror\tKeyError"},
		{"jobs retry q " + ids[0], exitRefused, "cannot be retried"},
		{"jobs cancel q --state dead", exitRefused, "refused 1 job"},
		{"jobs retry q --state dead --skip-failed", exitOK, "1"},
		{"jobs show q " + ids[1], exitOK, "successor"},
		{"jobs cancel q --key b", exitOK, "1"},
	})
	b.stopAndVerify()
}

// Goal: a command gets the task of its job, from a flag, a line or a schedule.
func TestTasks(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	b.exec(`{"value": 1}`+"\n"+`{"value": 2, "task": "unwanted"}`, "pub q --queue --ndjson --task mail")
	b.steps([]step{
		{"schedules set q s --every 9d --task report", exitOK, "created"},
		{"schedules show q s", exitOK, "task\treport"},
		{"schedules run q s", exitOK, ""},
		{"jobs list q --task mail", exitOK, "\tmail\t-\n"},
		{"jobs cancel q --task unwanted", exitOK, "1"},
	})
	o := b.work(t.Context(), "q --until-end", `echo $MORTARMQ_TASK`)
	if o.out != "mail\nreport\n" && o.out != "report\nmail\n" {
		t.Errorf("%+v", o)
	}
	b.steps([]step{{"jobs tasks q", exitOK, "mail\t1\t0\t"}, {"jobs finished q", exitOK, "\tdone\treport\t1\t"}})
	b.stopAndVerify()
}

// Goal: pub makes a queue for a name, keeps or replaces the name's job, and the
// name stands for the id.
func TestJobNames(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	ids := strings.Fields(b.exec("a\nb\n", "pub q --name n --delay 1h --print-ids").out)
	lines := `{"value": "c", "name": "n", "replace": true}` + "\n" + `{"value": "d", "name": "m"}` + "\n"
	ids = append(ids, strings.Fields(b.exec(lines, "pub q --ndjson --delay 1h --print-ids").out)...)
	if len(ids) != 4 || ids[0] != ids[1] || ids[1] == ids[2] {
		t.Fatal(ids)
	}
	b.steps([]step{
		{"jobs show q " + ids[0], exitOK, "state\tcancelled"},
		{"jobs show q --name n", exitOK, "value\tc"},
		{"jobs list q", exitOK, "\tm\t-\t-\n"},
		{"jobs retry q --name m", exitOK, ids[3] + "\tready"},
		{"jobs cancel q --name n", exitOK, ids[2] + "\tcancelled"},
		{"jobs cancel q --name n", exitRefused, "no job of the queue has this name"},
		{"jobs show q", exitUsage, "name one job"},
		{"jobs cancel q --name m --state ready", exitUsage, "name one job"},
		{"pub q --replace", exitUsage, "--replace needs --name"},
	})
	if o := b.exec(`{"value": 1}`, "pub q --ndjson --replace"); !strings.Contains(o.errs, "no name") {
		t.Errorf("%+v", o)
	}
	b.stopAndVerify()
}

// Goal: jobs show has the whole subject of a question, an answer that came too
// early, and a step that has only begun. jobs answer counts once.
func TestShowQuestion(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	b.prints("topics create q --queue", exitOK)
	id := strings.TrimSpace(b.exec("1\n", "pub q --print-ids").out)
	b.prints("jobs signal q "+id+" approve true", exitOK)
	w, subject := b.newWorker(), `"`+strings.Repeat("long ", 100)+`"`
	job := w.take("q", 1)[0]
	changeWorkflow(t, w, job, workflowRequest{Action: wire.WorkflowBeginStep, Name: "charge", Facts: []byte(`{"once":true}`)})
	changeWorkflow(t, w, job, workflowRequest{
		Action: wire.WorkflowWaitSignal, Name: "approve", Signal: "approve", Question: true, Facts: []byte(`{"subject":` + subject + `}`),
	})
	b.prints("jobs show q "+id, exitOK,
		"question\tapprove", "subject="+subject, "unasked=true", "step\tcharge state=begun", "at_most_once=true", "needs_worker\tnewer than")
	b.prints("jobs show q "+id+" --json", exitOK, `"begun":`, subject)

	question := strings.Fields(b.exec("", "jobs questions q "+id).out)[0]
	b.steps([]step{
		{"jobs questions q " + id, exitOK, "\tapprove\t" + subject},
		{"jobs questions q " + id + " --json", exitOK, subject},
		{"jobs show q " + id, exitOK, "id=" + question},
		{"jobs answer q " + id + " " + question + " yes", exitUsage, "must be JSON"},
		{"jobs answer q " + id + " " + question + " true", exitOK, id},
		{"jobs answer q " + id + " " + question + " true", exitRefused, "question is closed"},
		{"explain q 0 --queue", exitOK, "the running workers are too old"},
	})
}
