//go:build linux && !race && !portable

package tcp

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// The sockets never block, so the scheduler is not told of their reads and
// writes. Otherwise it wakes its monitor for each, and that hands the processor
// to another thread if the call takes 20 µs.

func readSocket(fd uintptr, b []byte) (int, error)  { return transfer(unix.SYS_READ, fd, b) }
func writeSocket(fd uintptr, b []byte) (int, error) { return transfer(unix.SYS_WRITE, fd, b) }

func transfer(call, fd uintptr, b []byte) (int, error) {
	n, _, errno := unix.RawSyscall(call, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return -1, errno
	}
	return int(n), nil
}
