package simdisk

import (
	"strings"

	"github.com/mortarmq/mortarmq/disk"
)

func (d *Disk) syncDir(path string) disk.Errno {
	if path != "" && !disk.ValidPath(path) {
		return disk.ErrInvalid
	}
	dir, err := d.tree.lookupDir(path)
	if err != disk.OK {
		return err
	}
	d.counters.Syncs++
	if err := d.faults.takeSync(path); err != disk.OK {
		return err
	}
	if !d.faults.takeLie(path) {
		d.tree.syncDir(dir)
	}
	return disk.OK
}

func (d *Disk) syncRoot() disk.Errno {
	d.counters.Syncs++
	if err := d.faults.takeSync(""); err != disk.OK {
		return err
	}
	d.tree.rootDurable = d.tree.rootDurable || !d.faults.takeLie("")
	return disk.OK
}

func (d *Disk) rename(from, to string) disk.Errno {
	if !disk.ValidPath(from) || !disk.ValidPath(to) || strings.HasPrefix(to, from+"/") {
		return disk.ErrInvalid
	}
	node, err := d.tree.lookup(from)
	if err != disk.OK {
		return err
	}
	parent, err := d.tree.lookupDir(disk.Parent(to))
	if err != disk.OK {
		return err
	}
	old := get(parent.entries, base(to))
	switch {
	case old == node:
		return disk.OK
	case old == nil:
	case old.dir != node.dir:
		return disk.ErrInvalid
	case len(old.entries) > 0:
		return disk.ErrNotEmpty
	}
	d.tree.apply(nameChange{node.parent, node.name, nil}, nameChange{parent, base(to), node})
	if old != nil {
		d.reclaim(old)
	}
	return disk.OK
}

func (d *Disk) remove(path string) disk.Errno {
	if !disk.ValidPath(path) {
		return disk.ErrInvalid
	}
	node, err := d.tree.lookup(path)
	if err != disk.OK {
		return err
	}
	if len(node.entries) > 0 {
		return disk.ErrNotEmpty
	}
	d.tree.apply(nameChange{node.parent, node.name, nil})
	d.reclaim(node)
	return disk.OK
}

// mkdir creates the missing directories of the path. It makes the names of all
// but the last durable.
func (d *Disk) mkdir(path string) disk.Errno {
	if !disk.ValidPath(path) {
		return disk.ErrInvalid
	}
	dir := d.tree.root
	var created *inode // the last directory created; its name is not durable yet
	for rest, more := path, true; more; {
		var name string
		name, rest, more = strings.Cut(rest, "/")
		next := get(dir.entries, name)
		if next == nil {
			if created != nil {
				d.tree.syncDir(created.parent)
			}
			next = d.tree.newInode(true)
			d.tree.apply(nameChange{dir, name, next})
			created = next
		} else if !next.dir {
			return disk.ErrExist
		}
		dir = next
	}
	return disk.OK
}

func (d *Disk) list(path string) ([]disk.DirEntry, disk.Errno) {
	if path != "" && !disk.ValidPath(path) {
		return nil, disk.ErrInvalid
	}
	dir, err := d.tree.lookupDir(path)
	if err != disk.OK {
		return nil, err
	}
	entries := make([]disk.DirEntry, len(dir.entries))
	for i, e := range dir.entries {
		entries[i] = disk.DirEntry{Name: e.name, Size: e.node.file.size, Dir: e.node.dir}
	}
	return entries, disk.OK
}

// base returns the last element of a path.
func base(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }
