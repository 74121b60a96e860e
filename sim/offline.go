package sim

import (
	"errors"
	"io"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format/verify"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// verifyOffline verifies the files of the stopped node, as `mortarmq verify`
// does.
func (n *simNode) verifyOffline() {
	w := n.w
	report := verify.Verify(offlineFS{n.disk}, verify.Options{JournalFileBytes: w.plan.Knob("journal_file_bytes")})
	for i := range report.Findings {
		f := &report.Findings[i]
		switch {
		case f.Level != verify.Damage:
			continue
		case !w.excused(PropertyOffline, "the files have no damage", w.model.ifSpoiled(n)):
			w.fail(PropertyOffline, "the directory of the stopped %s does not verify: %s", n.net.Name(), f.String())
		case w.clustered():
			n.wipe(0)
		}
		return
	}
}

// offlineFS gives package verify the files of a simulated disk.
type offlineFS struct{ d *simdisk.Disk }

// List implements verify.FS.
func (o offlineFS) List(dir string) ([]verify.DirEntry, error) {
	entries, err := o.d.Offline().ReadDir(dir)
	if errors.Is(err, disk.ErrNotExist) {
		return nil, nil
	}
	list := make([]verify.DirEntry, len(entries))
	for i, e := range entries {
		list[i] = verify.DirEntry{Name: e.Name, Size: e.Size, Dir: e.Dir}
	}
	return list, err
}

// Open implements verify.FS.
func (o offlineFS) Open(path string) (verify.File, error) {
	size := o.d.Size(path)
	if size < 0 {
		return nil, disk.ErrNotExist
	}
	return offlineFile{o.d, path, size}, nil
}

type offlineFile struct {
	d    *simdisk.Disk
	path string
	size int64
}

// Size implements verify.File.
func (f offlineFile) Size() int64 { return f.size }

// Close implements io.Closer.
func (f offlineFile) Close() error { return nil }

// ReadAt implements io.ReaderAt.
func (f offlineFile) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.d.Offline().ReadAt(f.path, offset, b)
	if err == nil && n < len(b) {
		err = io.EOF
	}
	return n, err
}
