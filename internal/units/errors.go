package units

import (
	"errors"
	"fmt"
	"strings"
)

// spellingError is an error that knows what to write instead.
type spellingError struct{ text, flaw, advice string }

func (e *spellingError) Error() string { return fmt.Sprintf("%q %s: %s", e.text, e.flaw, e.advice) }

// Advice returns what to write instead, after a colon, or "" if err does not
// know. It is for callers that word the error themselves.
func Advice(err error) string {
	if e, ok := errors.AsType[*spellingError](err); ok {
		return ": " + e.advice
	}
	return ""
}

// notA returns the error for a text that does not have the form of what.
func notA(what, text string) error {
	if strings.Contains(text, ",") {
		return &spellingError{text, "is not a " + what, "write decimals with a point, and thousands without a separator"}
	}
	return fmt.Errorf("%q is not a %s", text, what)
}
