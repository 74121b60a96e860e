//go:build linux || darwin

package process

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// CheckOutput returns the error that a write to out would get, if that is known
// without writing: its reader is gone, or its disk is full.
func CheckOutput(out io.Writer) (err error) {
	f, ok := out.(*os.File)
	if !ok {
		return nil
	}
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	_ = conn.Control(func(fd uintptr) { // standard output is never closed
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}
		for {
			if _, pollErr := unix.Poll(polled, 0); pollErr != unix.EINTR {
				break
			}
		}
		var fs unix.Statfs_t
		switch {
		case polled[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0:
			err = unix.EPIPE
		case isRegular(f) && unix.Fstatfs(int(fd), &fs) == nil && fs.Blocks > 0 && fs.Bavail == 0:
			err = unix.ENOSPC
		}
	})
	return err
}

func isRegular(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}
