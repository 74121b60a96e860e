package wire

import (
	"reflect"
	"strings"
	"testing"
)

// Goal: a write is accepted up to its limits, and only with chunks that cannot
// break out of a page.
func TestChunksOfAWrite(t *testing.T) {
	largest := strings.Repeat("1", MaxLargeChunk) + "\n"
	for value, isValid := range map[string]bool{
		"":                      true,
		"1\n\ta\n2\n\n\t\n{}\n": true,
		"1":                     false,
		"\n":                    false,
		"\ta\n":                 false,
		"\t\x00\n1\n":           false,
		"1,2\n":                 false,
		"[\r]\n":                false,
		"\"\xff\"\n":            false,
		"1" + largest:           false,

		largest:                                          true,
		largest + "1\n":                                  false,
		strings.Repeat("1\n", MaxWriteChunks):            true,
		strings.Repeat("1\n", MaxWriteChunks+1):          false,
		"\ta\n" + strings.Repeat("\n", MaxWriteChunks+1): false,

		strings.Repeat("[", 9999) + strings.Repeat("]", 9999) + "\n": false,
	} {
		m := WorkflowRequest{Action: WorkflowWrite, First: 1 << 31, Value: []byte(value)}
		if err := new(WorkflowRequest).Decode(m.Append(nil)); isValid != (err == nil) {
			t.Errorf("%.30q with %d bytes: %v", value, len(value), err)
		}
	}
}

// Goal: a read has the documented bytes, and no prefix of them decodes.
func TestStreamRead(t *testing.T) {
	const encoded = "\x01\x00\x00\x00\x01q\x00\x00\x00\x01j\x00\x00\x00\x01c"
	want := StreamRead{Wait: true, Queue: []byte("q"), Job: []byte("j"), Cursor: []byte("c")}
	var got StreamRead
	if err := got.Decode([]byte(encoded)); err != nil || !reflect.DeepEqual(got, want) || string(want.Append(nil)) != encoded {
		t.Errorf("%+v: %v", got, err)
	}
	for n := range len(encoded) {
		if got.Decode([]byte(encoded[:n])) == nil {
			t.Errorf("%d bytes decode", n)
		}
	}
}
