//go:build linux || darwin

package osdisk

import (
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/disk"
)

// zeroWriteBytes is the size of the writes that a KindZero is made of.
const zeroWriteBytes = 1 << 20

var zeros = disk.AlignedBuffer(zeroWriteBytes)

// file is an open descriptor. It is closed when it has neither a handle nor a
// call under way (invariant 2).
type file struct {
	fd       int
	readOnly bool
	direct   atomic.Bool
	log      *logFile // with FlagLog
	refs     int      // the handle and the calls under way; guarded by handleTable.mu
}

// open opens a regular file. With FlagDirect it bypasses the page cache if the
// file system supports that.
func (d *Disk) open(r *disk.Request) (int64, disk.Errno) {
	if !disk.ValidPath(r.Path) || isReserved(r.Path) || d.handles.isBound(r.Handle) {
		return 0, disk.ErrInvalid
	}
	// With O_NONBLOCK the open of a pipe does not wait for its other end.
	flags := unix.O_RDWR | unix.O_CLOEXEC | unix.O_NOFOLLOW | unix.O_NONBLOCK
	f := &file{readOnly: r.Flags&disk.FlagReadOnly != 0}
	if f.readOnly {
		flags = unix.O_RDONLY | unix.O_CLOEXEC | unix.O_NOFOLLOW | unix.O_NONBLOCK
	}
	if r.Flags&disk.FlagCreate != 0 {
		flags |= unix.O_CREAT
		if r.Flags&disk.FlagExclusive != 0 {
			flags |= unix.O_EXCL
		}
	}
	direct := r.Flags&disk.FlagDirect != 0 && directFlag != 0
	f.direct.Store(direct)
	if r.Flags&disk.FlagLog != 0 {
		f.log = &logFile{d: d, f: f}
	}
	if err := f.openat(d.rootFD, r.Path, flags); err != disk.OK {
		return 0, err
	}
	if direct && !f.direct.Load() {
		d.warnings.noDirect()
	}
	var stat unix.Stat_t
	err := toErrno(unix.Fstat(f.fd, &stat))
	switch {
	case err != disk.OK:
	case irregular(&stat):
		err = disk.ErrNotRegular
	case stat.Mode&unix.S_IFMT == unix.S_IFDIR || !d.handles.bind(r.Handle, f):
		err = disk.ErrInvalid
	}
	if err != disk.OK {
		unix.Close(f.fd)
		return 0, err
	}
	return stat.Size, disk.OK
}

// openat opens the file. If the file system refuses O_DIRECT, it opens it
// without.
func (f *file) openat(rootFD int, path string, flags int) disk.Errno {
	try := flags
	if f.direct.Load() {
		try |= directFlag
	}
	fd, err := retry(func() (int, error) { return unix.Openat(rootFD, path, try, 0o640) })
	if err == unix.EINVAL && f.direct.Swap(false) {
		fd, err = retry(func() (int, error) { return unix.Openat(rootFD, path, flags&^unix.O_EXCL, 0o640) })
	}
	if err == unix.ELOOP || err == unix.ENXIO || err == unix.EOPNOTSUPP {
		var stat unix.Stat_t
		if unix.Fstatat(rootFD, path, &stat, unix.AT_SYMLINK_NOFOLLOW) == nil && irregular(&stat) {
			return disk.ErrNotRegular
		}
	}
	f.fd = fd
	return toErrno(err)
}

// irregular reports whether a file is neither a regular file nor a directory.
func irregular(stat *unix.Stat_t) bool {
	kind := stat.Mode & unix.S_IFMT
	return kind != unix.S_IFREG && kind != unix.S_IFDIR
}

// executeOnFile executes a request that needs an open file.
func (d *Disk) executeOnFile(f *file, r *disk.Request) (int64, disk.Errno) {
	switch r.Kind {
	case disk.KindRead:
		return d.read(f, r)
	case disk.KindSync:
		d.counters.syncs.Add(1)
		_, err := retry(func() (int, error) { return 0, syncData(f.fd) })
		return 0, toErrno(err)
	}
	if f.readOnly {
		return 0, disk.ErrPermission
	}
	if f.log != nil {
		return f.log.execute(r)
	}
	// Commits would wait behind the zeros, which only a log profits from.
	if r.Kind == disk.KindZero && f.allocate(r.Offset, r.Length) {
		return 0, disk.OK
	}
	n, err := d.change(f, r)
	if r.Kind == disk.KindWrite && err == disk.OK {
		f.writeBack(r.Offset, n)
	}
	return n, err
}

// allocate appends space without writing it, and reports whether it could. If
// not, the write of the zeros finds out whether the disk is full.
func (f *file) allocate(offset, length int64) bool {
	var stat unix.Stat_t
	if unix.Fstat(f.fd, &stat) != nil || offset != stat.Size {
		return false // zeros within the file have something to erase
	}
	return allocateSpace(f.fd, offset, length) == nil
}

// writeBackBytes is the size of the pieces in which a file leaves the page
// cache for the device.
const writeBackBytes = 1 << 20

// writeBack starts the writeback of the pieces that a write has completed.
// Otherwise the sync of a segment would hand the device all of it at once, and
// commits would wait behind that.
func (f *file) writeBack(offset, length int64) {
	from := offset / writeBackBytes * writeBackBytes
	to := (offset + length) / writeBackBytes * writeBackBytes
	if from < to && !f.direct.Load() {
		startWriteback(f.fd, from, to-from)
	}
}

// change executes a write, a zero or a truncation.
func (d *Disk) change(f *file, r *disk.Request) (int64, disk.Errno) {
	switch r.Kind {
	case disk.KindWrite:
		d.counters.writes.Add(1)
		err := d.write(f, r.Buf, r.Offset)
		if err != nil {
			return 0, toErrno(err)
		}
		return int64(len(r.Buf)), disk.OK
	case disk.KindZero:
		return 0, d.zero(f, r)
	}
	if r.Offset < 0 {
		return 0, disk.ErrInvalid
	}
	_, err := retry(func() (int, error) { return 0, unix.Ftruncate(f.fd, r.Offset) })
	return 0, toErrno(err)
}

// read fills the request's Buf, unless the file ends before.
func (d *Disk) read(f *file, r *disk.Request) (int64, disk.Errno) {
	if r.Offset < 0 {
		return 0, disk.ErrInvalid
	}
	d.counters.reads.Add(1)
	total := 0
	for total < len(r.Buf) {
		direct := f.direct.Load()
		n, err := retry(func() (int, error) { return unix.Pread(f.fd, r.Buf[total:], r.Offset+int64(total)) })
		if err == unix.EINVAL && direct && d.disableDirect(f) {
			continue
		}
		if err != nil {
			return 0, toErrno(err)
		}
		total += n
		// A direct read that is not a multiple of the block size has met the
		// end of the file. Another read from there would be refused, because
		// its offset is not aligned.
		if n == 0 || direct && n%disk.Alignment != 0 {
			break
		}
	}
	d.counters.readBytes.Add(uint64(total))
	return int64(total), disk.OK
}

// write writes all of b or returns an error.
func (d *Disk) write(f *file, b []byte, offset int64) error {
	if offset < 0 {
		return unix.EINVAL
	}
	for len(b) > 0 {
		direct := f.direct.Load()
		n, err := retry(func() (int, error) { return unix.Pwrite(f.fd, b, offset) })
		if err == unix.EINVAL && direct && d.disableDirect(f) {
			continue
		}
		if err != nil {
			return err
		}
		d.counters.writeBytes.Add(uint64(n))
		b, offset = b[n:], offset+int64(n)
	}
	return nil
}

func (d *Disk) zero(f *file, r *disk.Request) disk.Errno {
	if r.Offset < 0 || r.Length < 0 {
		return disk.ErrInvalid
	}
	d.counters.writes.Add(1)
	for at, end := r.Offset, r.Offset+r.Length; at < end; {
		n := min(zeroWriteBytes, end-at)
		if err := d.write(f, zeros[:n], at); err != nil {
			return toErrno(err)
		}
		at += n
	}
	return disk.OK
}

// disableDirect makes a file continue through the page cache after its file
// system has refused a direct request. It reports whether that worked. Two
// calls at the same time do no harm.
func (d *Disk) disableDirect(f *file) bool {
	d.warnings.noDirect()
	flags, err := unix.FcntlInt(uintptr(f.fd), unix.F_GETFL, 0)
	if err != nil {
		return false
	}
	_, err = unix.FcntlInt(uintptr(f.fd), unix.F_SETFL, flags&^directFlag)
	f.direct.Store(false)
	return err == nil
}
