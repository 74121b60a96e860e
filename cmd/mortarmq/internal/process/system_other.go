//go:build unix && !linux

package process

import (
	"os"
	"syscall"
)

// killWithParent does nothing: only Linux offers that.
func killWithParent(*syscall.SysProcAttr) {}

func ownExecutable() (string, error) { return os.Executable() }
