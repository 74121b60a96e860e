package process

import (
	"os"
	"syscall"
)

// killWithParent has the kernel kill a command when this program dies. That
// covers the moment before the watchdog knows of the command.
func killWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }

// ownExecutable returns a path of this program that works even after an upgrade
// has replaced its file.
func ownExecutable() (string, error) {
	const path = "/proc/self/exe"
	_, err := os.Stat(path)
	return path, err
}
