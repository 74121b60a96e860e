package backup

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/node/catchup"
)

var errDiffers = errors.New("the broker has other records")

// ownFile is a local segment that starts with the same records as the broker's.
// The zero value means that there is none.
type ownFile struct {
	path   string
	size   int64
	enough bool // nothing has to be fetched
}

// findOwn feeds f with the local copy of its file, from an interrupted attempt
// or from the earlier backup.
func (t *taker) findOwn(f *catchup.File) (ownFile, error) {
	for _, root := range [...]string{t.tree.root, t.earlier} {
		if root == "" || !f.AppendOnly() {
			break
		}
		switch own, err := t.checkOwn(f, filepath.Join(root, filepath.FromSlash(f.Path()))); {
		case err == errDiffers && root == t.earlier && !f.Sparse():
			return own, t.diverged("has other records in %s than the broker", f.Path())
		case err != nil && err != errDiffers, own.path != "":
			return own, err
		}
		f.Reset()
	}
	return ownFile{}, nil
}

// checkOwn feeds f with the file at path, and compares its last record with the
// broker's. A file that is missing or damaged is no error: it is fetched again.
func (t *taker) checkOwn(f *catchup.File, path string) (none ownFile, err error) {
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() {
		return none, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return none, nil
	}
	defer file.Close()
	done := false
	for left := info.Size(); left > 0 && !done; {
		if err := t.ctx.Err(); err != nil {
			return none, err
		}
		n, _ := file.Read(t.buf) // Feed refuses an empty read
		if done, err = f.Feed(t.buf[:n], catchup.SizeUnknown); catchup.IsMisfit(err) {
			return none, errDiffers
		} else if err != nil {
			return none, nil
		}
		left -= int64(n)
	}
	f.DropUnchecked()
	header, at := f.LastRecord()
	if at == 0 {
		return none, nil
	}
	theirs, size, err := t.source.Read(t.ctx, f.Path(), at, t.buf[:len(header)])
	if err != nil {
		return none, err
	}
	if !bytes.Equal(theirs, header) {
		return none, errDiffers
	}
	return ownFile{path: path, size: info.Size(), enough: done || size == f.Checked()}, nil
}

// copyOwn copies the part of the file at path that f was fed with.
func (t *taker) copyOwn(out io.Writer, f *catchup.File, path string) error {
	if path == "" {
		return nil
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	for left := f.Checked(); left > 0 && err == nil; left -= syncBytes {
		if _, err = io.CopyN(out, file, min(left, syncBytes)); err == nil {
			err = t.ctx.Err()
		}
	}
	return err
}
