//go:build !linux && !darwin

package process

import "io"

// CheckOutput returns nil: here only a write tells whether out still works.
func CheckOutput(io.Writer) error { return nil }
