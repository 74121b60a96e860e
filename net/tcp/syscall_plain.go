//go:build (darwin || (linux && race)) && !portable

package tcp

import "golang.org/x/sys/unix"

// macOS has no raw system calls, and the race detector does not see them.

func readSocket(fd uintptr, b []byte) (int, error)  { return unix.Read(int(fd), b) }
func writeSocket(fd uintptr, b []byte) (int, error) { return unix.Write(int(fd), b) }
