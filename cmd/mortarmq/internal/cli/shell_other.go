//go:build !windows

package cli

import "os/exec"

// shell returns a command that runs line in the system's shell.
func shell(line string) *exec.Cmd {
	return exec.Command("/bin/sh", "-c", line)
}
