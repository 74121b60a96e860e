package acked

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// tcpClose is the state of a socket after its end or after a reset (TCP_CLOSE
// in Linux's tcp_states.h).
const tcpClose = 7

// unacked returns how many written bytes the peer has not acknowledged,
// counting the end of the stream as one, and whether the connection was reset.
// After this end has closed the socket, it returns 0 and false.
//
// It reads the socket's error without consuming it. A reader or writer must
// still get the error, or a reader would mistake a reset for the end of the
// stream.
func unacked(raw syscall.RawConn) (left int, broken bool) {
	_ = raw.Control(func(fd uintptr) {
		// The state is read first, because the last acknowledgement closes the
		// socket too: an older count would make that look like a reset.
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		closed := err == nil && info.State == tcpClose
		n, err := unix.IoctlGetUint32(int(fd), unix.TIOCOUTQ)
		if err != nil {
			return // not a stream socket
		}
		left = int(n)
		// The error is checked last, so that a reset between the two checks is
		// seen.
		poll := []unix.PollFd{{Fd: int32(fd)}}
		if _, err := unix.Poll(poll, 0); err == nil && poll[0].Revents&unix.POLLERR != 0 {
			broken = true
			return
		}
		// A reader or writer may have consumed the error. What is
		// unacknowledged then stays so.
		broken = closed && left > 0
	})
	return left, broken
}
