package osdisk

import (
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/disk"
)

// directFlag makes the requests of a file bypass the page cache.
const directFlag = unix.O_DIRECT

// probeDirect reports whether a direct write to a probe file succeeds.
func probeDirect(rootFD int) bool {
	fd, err := unix.Openat(rootFD, probeName, unix.O_RDWR|unix.O_CREAT|directFlag|unix.O_CLOEXEC, 0o640)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	defer unix.Unlinkat(rootFD, probeName, 0)
	n, err := retry(func() (int, error) { return unix.Pwrite(fd, zeros[:disk.Alignment], 0) })
	return err == nil && n == disk.Alignment
}

// syncData makes a file's data and size durable.
func syncData(fd int) error { return unix.Fdatasync(fd) }

// syncAll makes a file or directory durable, a directory with its names.
func syncAll(fd int) error { return unix.Fsync(fd) }

// syncFileSystem makes everything on fd's file system durable.
func syncFileSystem(fd int) error { return unix.Syncfs(fd) }

// blockSize returns the unit of stat's block counts in bytes. The type of
// Frsize and Bsize depends on the architecture.
func blockSize(stat *unix.Statfs_t) int64 {
	if stat.Frsize != 0 {
		return int64(stat.Frsize)
	}
	return int64(stat.Bsize)
}
