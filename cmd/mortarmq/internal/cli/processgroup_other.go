//go:build !windows && !linux

package cli

import "syscall"

// endWithParent does nothing: only Linux offers that.
func endWithParent(*syscall.SysProcAttr) {}
