package backup

import (
	"os"
	"path/filepath"
)

// owner is the user and group that get the files that root restores. The broker
// seldom runs as root, and could not open root's files. A nil owner leaves
// files with the user who makes them.
type owner struct{ uid, gid int }

// ownerFor returns the owner of dir, or of the nearest directory above it if
// dir is missing. It returns nil unless this process is root's.
func ownerFor(dir string) *owner {
	if os.Geteuid() != 0 {
		return nil
	}
	for dir = filepath.Clean(dir); ; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil {
			return ownerOf(info)
		}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}

// give gives a file or directory to o. Some file systems and containers do not
// allow that even to root. The files are good all the same, and a broker that
// cannot open them says what to do.
func (o *owner) give(path string) {
	if o != nil {
		_ = os.Lchown(path, o.uid, o.gid)
	}
}
