package wire

import (
	"bytes"
	"testing"
)

// Goal: the request of a workflow decodes to what was sent, and no bytes make
// its decoder panic.
func FuzzWorkflowRequest(f *testing.F) {
	sent := WorkflowRequest{
		Action: WorkflowSpawn, Flags: FlagWorkflowSeal, Receipt: Receipt{1, 2, 3, 4, 5, 6}, Millis: 7, First: 8,
		Name: []byte("set"), Queue: []byte("q"), Value: []byte("mark"), Children: []Pub{{Value: []byte("a")}, {Key: []byte("k")}},
	}
	f.Add(sent.Append(nil))
	sent.Checked, sent.DurationMillis = true, 9
	whole := sent.Append(nil)
	for n := range len(whole) + 1 {
		f.Add(whole[:n])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var m WorkflowRequest
		switch err := m.Decode(body); {
		case err != nil && bytes.Equal(body, whole):
			t.Fatal(err)
		case err == nil && bytes.HasPrefix(whole, body) && !bytes.Equal(m.Append(nil), body):
			t.Fatalf("%x decodes to %+v", body, m)
		}
	})
}

// Goal: the fields of format version 8 keep their bytes.
func TestLongWorkflowRequest(t *testing.T) {
	m := WorkflowRequest{Action: WorkflowPatch, Name: []byte("p"), Value: []byte("true"), Checked: true, DurationMillis: 0x0102}
	want := "\x8e" + string(make([]byte, workflowFixed-1)) + "\x01\x00\x00\x01\x02" +
		"\x00\x00\x00\x01p" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x04true"
	if got := m.Append(nil); string(got) != want {
		t.Errorf("the bytes are %x, want %x", got, want)
	}
}

// Goal: the fields of format version 9 keep their bytes.
func TestWorkflowRequestWithFacts(t *testing.T) {
	m := WorkflowRequest{Action: WorkflowWaitSignal, Name: []byte("q"), Facts: []byte("{}"), Question: true}
	want := "\xc4" + string(make([]byte, workflowFixed-1)) + "\x04\x00\x00\x00\x00" + "\x00\x00\x00\x01q" + string(make([]byte, 12)) + "\x00\x00\x00\x02{}"
	if got := m.Append(nil); string(got) != want {
		t.Errorf("the bytes are %x, want %x", got, want)
	}
	if err := m.Decode([]byte(want)); err != nil || m.Action != WorkflowWaitSignal || string(m.Facts) != "{}" || !m.Question {
		t.Errorf("it decodes to %+v, %v", m, err)
	}
}
