//go:build linux || darwin

package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: JSON output shows a value that is not UTF-8 in base64, with a field
// that says so, and keeps all digits of ids. TSV and plain output have the
// original bytes.
func TestBinaryValues(t *testing.T) {
	b := newBroker(t, nil)
	const value = "\xff\xfe\x80 odd"
	b.makeDeadLetters("orders", "g", value, "text <&>")
	for _, line := range []string{
		"sub orders --group h --count 2 --format json", "sub orders --group i --count 2 --json",
		"tail orders --from earliest --follow=false --format json", "dlq show orders --json",
	} {
		out, code := b.run(line)
		if code != exitOK || strings.Contains(out, "\ufffd") || !strings.Contains(out, `"text <&>"`) {
			t.Errorf("%s: exit %d: %s", line, code, out)
		}
		for i, raw := range splitMessages(t, out) {
			var m struct {
				Sequence    api.Uint64 `json:"sequence"`
				ProducerID  api.Uint64 `json:"producer_id"`
				ProducerSeq api.Uint64 `json:"producer_seq"`
				api.Content
			}
			if err := json.Unmarshal(raw, &m); err != nil {
				t.Fatalf("%s: %v in %s", line, err, raw)
			}
			key, got, err := m.Bytes()
			if err != nil || string(key) != "k" || m.KeyEncoding != "" || m.Sequence != api.Uint64(i+1) || m.ProducerSeq != m.Sequence || m.ProducerID == 0 {
				t.Errorf("%s: %+v %v", line, m, err)
			}
			if i == 0 && (string(got) != value || m.ValueEncoding != "base64") || i == 1 && (string(got) != "text <&>" || m.ValueEncoding != "") {
				t.Errorf("%s: message %d is %q, %q", line, i, got, m.ValueEncoding)
			}
		}
	}
	const tail = "tail orders --from earliest --count 1"
	for _, line := range []string{"sub orders --group j --count 1", tail, tail + " --format tsv"} {
		end := value + "\n"
		if strings.HasSuffix(line, "tsv") {
			end = value + "\t-\t\n" // no headers, and no job
		}
		if out, code := b.run(line); code != exitOK || !strings.HasSuffix(out, end) {
			t.Errorf("%s: exit %d: %q", line, code, out)
		}
	}
}

// splitMessages returns the messages in the output of a command, which is one
// object per line or a list of items.
func splitMessages(t *testing.T, out string) (all []json.RawMessage) {
	t.Helper()
	var list struct{ Items []json.RawMessage }
	if json.Unmarshal([]byte(out), &list) == nil && list.Items != nil {
		return list.Items
	}
	for line := range strings.Lines(out) {
		all = append(all, json.RawMessage(line))
	}
	if len(all) != 2 {
		t.Fatalf("%d messages in %s", len(all), out)
	}
	return all
}

// Goal: tail prints the id that the commands for jobs take, with and without a
// filter.
func TestTailPrintsJobIDs(t *testing.T) {
	b := newBroker(t, nil)
	ids := strings.Fields(b.feed("first\nsecond\n", "pub", "q", "--queue", "--print-ids"))
	for _, line := range []string{"tail q --from earliest --follow=false", "tail q --from earliest --follow=false --text second"} {
		b.prints(line+" --json", exitOK, `"job":"`+ids[1]+`"`)
		b.prints(line+" --format tsv", exitOK, "\tsecond\t-\t"+ids[1]+"\n")
	}
}
