package cli

import "syscall"

// endWithParent has a command killed if this process is. Otherwise it would run
// beside the next attempt of its job.
func endWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
