package cli

import (
	"os/exec"
	"strconv"
	"syscall"
)

// inOwnGroup gives cmd a process group of its own, so that a Ctrl-C does not
// reach it. The end of its context kills it with all its descendants, so
// endGroup has nothing left to do.
func inOwnGroup(cmd *exec.Cmd) (endGroup func()) {
	cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
	cmd.Cancel = func() error {
		return exec.Command("taskkill.exe", "/t", "/f", "/pid", strconv.Itoa(cmd.Process.Pid)).Run()
	}
	return func() {}
}
