package wire

import (
	"bytes"
	"testing"
)

// Goal: headers may reach each of their limits, and not pass it.
func TestHeadersLimits(t *testing.T) {
	one := AppendHeader(nil, "a", "")
	for over := range 2 {
		for name, err := range map[string]error{
			"number":     Headers(bytes.Repeat(one, MaxHeaders+over)).Check(0),
			"length":     Headers(AppendHeader(nil, "a", make([]byte, MaxHeadersLen-len(one)+over))).Check(0),
			"with value": Headers(one).Check(MaxValueLen - len(one) + over),
			"short name": Headers(AppendHeader(nil, "a"[over:], "")).Check(0),
		} {
			if (err != nil) != (over > 0) {
				t.Errorf("%s, %d beyond the limit: %v", name, over, err)
			}
		}
	}
}
