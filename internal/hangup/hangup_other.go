//go:build !linux

package hangup

import "syscall"

// Arrived knows nothing on this system.
func Arrived(syscall.Conn) bool { return false }
