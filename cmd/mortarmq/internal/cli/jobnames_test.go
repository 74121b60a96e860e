//go:build linux || darwin

package cli

import (
	"strings"
	"testing"
)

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
		{"jobs list q", exitOK, "\tm\t-\n"},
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
