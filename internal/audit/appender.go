package audit

import (
	"errors"
	"os"
	"syscall"
)

// appender appends lines to the file that a path names at the moment. A tool
// can therefore rename, delete or truncate the file without a signal.
type appender struct {
	path   string
	file   *os.File
	info   os.FileInfo // of file
	isTorn bool        // the file ends within a line
	oldErr error       // of closing a rotated file, until Sync reports it
}

// follow opens the file at the path, unless that is the open one.
func (a *appender) follow() error {
	if info, err := os.Stat(a.path); err == nil && os.SameFile(info, a.info) {
		a.isTorn = a.isTorn && info.Size() > 0
		return nil
	}
	// Without O_NONBLOCK, a named pipe without a reader would hang the start.
	file, err := os.OpenFile(a.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return err
	}
	info, err := file.Stat()
	if err != nil {
		return errors.Join(err, file.Close())
	}
	if a.file != nil {
		a.oldErr = a.Close()
	}
	a.file, a.info = file, info
	a.isTorn = a.endsWithinLine()
	return nil
}

// endsWithinLine reports whether an earlier process has left a partial line.
func (a *appender) endsWithinLine() bool {
	if !a.info.Mode().IsRegular() || a.info.Size() == 0 {
		return false
	}
	file, err := os.Open(a.path)
	if err != nil { // the broker need not be allowed to read it
		return false
	}
	defer file.Close()
	var last [1]byte
	_, err = file.ReadAt(last[:], a.info.Size()-1)
	return err == nil && last[0] != '\n'
}

// Write appends one line. A line that a full disk has cut off does not spoil
// the next one.
func (a *appender) Write(line []byte) (int, error) {
	if err := a.follow(); err != nil {
		return 0, err
	}
	if a.isTorn {
		if _, err := a.file.WriteString("\n"); err != nil {
			return 0, err
		}
	}
	n, err := a.file.Write(line)
	a.isTorn = err != nil && n > 0
	return n, err
}

func (a *appender) Sync() error {
	err := a.oldErr
	a.oldErr = nil
	if !a.info.Mode().IsRegular() { // such as /dev/stdout
		return err
	}
	return errors.Join(err, a.file.Sync())
}

func (a *appender) Close() error { return errors.Join(a.Sync(), a.file.Close()) }
