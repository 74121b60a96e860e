//go:build !windows

package cli

import (
	"os/exec"
	"syscall"
	"time"
)

// inOwnGroup gives cmd a process group of its own, so that a Ctrl-C does not
// reach it. The end of its context sends SIGTERM to that group. endGroup is
// for when cmd has been waited for: after such a signal it waits for the rest
// of the group, and kills it when killGrace is over.
func inOwnGroup(cmd *exec.Cmd) (endGroup func()) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	endWithParent(cmd.SysProcAttr)
	var killAt time.Time
	cmd.Cancel = func() error {
		killAt = time.Now().Add(killGrace)
		return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM)
	}
	return func() {
		for !killAt.IsZero() && syscall.Kill(-cmd.Process.Pid, 0) == nil {
			if time.Now().After(killAt) {
				_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may just have ended
				return
			}
			time.Sleep(20 * time.Millisecond)
			// As process 1 of a container, this one inherits the orphans.
			_, _ = syscall.Wait4(-cmd.Process.Pid, nil, syscall.WNOHANG, nil)
		}
	}
}
