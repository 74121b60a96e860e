package verify

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/format"
)

// checkIncoming looks for a copy from another node. If the copy is complete,
// the check sees the directory as it will be once the next start has switched
// to it.
func (v *verifier) checkIncoming() {
	left, _ := v.fs.List(format.IncomingDir)
	switch {
	case hasName(left, superblockPath):
		v.addNote(format.IncomingDir, 0, 0, "the switch to another node's checkpoint was interrupted: "+
			"the next start in the cluster finishes it, and paths are named as they will be then")
		v.fs = switched{v.fs, left}
	case len(left) > 0:
		v.addNote(format.IncomingDir, 0, 0, "left by a copy of another node's checkpoint: the next start in the cluster removes it")
	}
}

func hasName(entries []DirEntry, name string) bool {
	return slices.ContainsFunc(entries, func(e DirEntry) bool { return e.Name == name })
}

// switched is a data directory as it is after the switch.
type switched struct {
	fs   FS
	left []DirEntry // in the directory of the copy
}

// place returns where path is at present.
func (s switched) place(path string) string {
	if top, _, _ := strings.Cut(path, "/"); hasName(s.left, top) {
		return format.Incoming(path)
	}
	return path
}

func (s switched) List(dir string) ([]DirEntry, error) {
	entries, err := s.fs.List(s.place(dir))
	entries = slices.Clone(entries)
	if dir == "" {
		return append(slices.DeleteFunc(entries, func(e DirEntry) bool { return hasName(s.left, e.Name) }), s.left...), err
	}
	for i, e := range entries {
		if e.Size > 0 || e.Dir {
			continue
		}
		if f, err := s.Open(dir + "/" + e.Name); err == nil {
			entries[i].Size = f.Size()
			_ = f.Close() // nothing was read
		}
	}
	return entries, err
}

func (s switched) Open(path string) (File, error) {
	f, err := s.fs.Open(s.place(path))
	if err != nil || f.Size() > 0 || !strings.HasSuffix(path, format.SegmentSuffix) {
		return f, err
	}
	_ = f.Close() // it stands for the node's own segment
	return s.fs.Open(path)
}
