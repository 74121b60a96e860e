package errorline

import "testing"

// Goal: the stack traces of common runtimes give their error, and no frame.
func TestFind(t *testing.T) {
	for text, want := range map[string]string{
		"":              "",
		"first\nlast\n": "last",
		"Traceback (most recent call last):\n  File \"a.py\", line 1\nKeyError: 'to'": "KeyError: 'to'",
		"TypeError: x is null\n    at run (a.js:1:1)\n\nNode.js v22.1.0\n":            "TypeError: x is null",
		"panic: no mail\n\ngoroutine 1 [running]:\nmain.main()\n":                     "panic: no mail",
	} {
		if got := Find(text); got != want {
			t.Errorf("%q gives %q, want %q", text, got, want)
		}
	}
}
