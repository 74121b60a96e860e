//go:build linux || darwin

package cli

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
)

// Goal: a priority from the flag or from a line reaches sub, tail and dump, and
// pub reads it back. An unknown one is refused with the known ones.
func TestPubPriority(t *testing.T) {
	const forms = "lowest, low, normal, high or highest"
	b := startBroker(t, session.Config{}, op.Settings{})
	b.prints("pub jobs --priority urgent", exitUsage, forms)
	if o := b.exec(`{"value": "x", "priority": 1}`, "pub jobs --ndjson"); o.code != exitUsage || !strings.Contains(o.errs, forms) {
		t.Errorf("%+v", o)
	}

	b.feed(`{"value": "a"}`+"\n"+`{"value": "b", "priority": "normal"}`, "pub", "jobs", "--ndjson", "--queue", "--priority", "low")
	lines, _ := b.run("tail jobs --from earliest --follow=false --json")
	b.feed(lines, "pub", "copy", "--ndjson", "--queue")
	want := []string{`"value":"a","priority":"low"}`, `"value":"b"}`}
	b.prints("sub copy --group g --count 2 --json", exitOK, want...)
	b.stopAndVerify()
	b.prints("dump --messages --topic copy "+b.dir, exitOK, want...)
}

// Goal: a job keeps its priority in either kind of dead-letter topic, and after
// its redrive. Its command is told.
func TestPriorityOfDeadLetter(t *testing.T) {
	b := startBroker(t, session.Config{}, op.Settings{})
	w := b.newWorker()
	b.feed("a\n", "pub", "jobs", "--queue", "--priority", "highest")
	w.reject("jobs")
	b.eventually("dlq show jobs", "\thighest\t-\n")

	b.prints("topics create failed --queue", exitOK)
	b.prints("topics set jobs dead_letter_topic=failed", exitOK)
	b.prints("dlq redrive jobs", exitOK, "1\t0\n")
	w.reject("jobs")
	b.eventually("dlq show failed --named", "\thighest\t-\n")

	b.prints("dlq redrive failed --named", exitOK, "1\t0\n")
	if o := b.exec("", "work jobs --until-end -- printenv MORTARMQ_PRIORITY"); o.out != "highest\n" {
		t.Errorf("%+v", o)
	}
}
