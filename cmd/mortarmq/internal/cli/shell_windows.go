package cli

import (
	"os/exec"
	"syscall"
)

// shell returns a command that runs line in the system's shell. It passes the
// line without quoting.
func shell(line string) *exec.Cmd {
	cmd := exec.Command("cmd.exe")
	cmd.SysProcAttr = &syscall.SysProcAttr{CmdLine: `cmd.exe /d /s /c "` + line + `"`}
	return cmd
}
