package bench

import (
	"os"

	"golang.org/x/sys/unix"
)

// syncData makes the data of f durable in the same way as the broker.
func syncData(f *os.File) error { return unix.Fdatasync(int(f.Fd())) }
