package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/backupsource"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/format"
)

// RestoreOptions say whose directory Restore makes. The zero value works.
type RestoreOptions struct {
	// SameCluster keeps the cluster id, so that clients go on as after a
	// restart. By default it is new, and they forget what they knew.
	SameCluster bool
	// NodeID is the node_id of the broker that will run on it. Default 1.
	NodeID uint16
	// PauseRetention adds the file PauseName, so that the broker removes
	// nothing.
	PauseRetention bool
}

// Restore makes dataDir, which is empty or missing, the directory of a single
// node with the backup in dir. If that fails, it leaves dataDir empty.
//
// If root calls it, the files go to the owner of dataDir, or to the owner of
// the directory above it if dataDir is missing.
func Restore(ctx context.Context, dir, dataDir string, o RestoreOptions) (Result, error) {
	r, err := restoreDir(ctx, dir, dataDir, o)
	return r, withRemedy(err, dataDir)
}

// RestoreFrom is like Restore, for a backup whose files from serves.
func RestoreFrom(ctx context.Context, from Broker, dataDir string, o RestoreOptions) (none Result, err error) {
	begun, err := from.Begin(ctx)
	if err != nil {
		return none, err
	}
	defer from.End(ctx)
	was, err := format.DecodeSuperblock(begun.Superblock, 0)
	if err != nil {
		return none, fmt.Errorf("the backup's superblock: %w", err)
	}
	r := restorer{ctx: ctx, source: backupsource.New(from.Read, "backup", 0)}
	result, err := r.run(was, uint64(begun.MetadataFirst), dataDir, o)
	return result, withRemedy(err, dataDir)
}

func withRemedy(err error, dataDir string) error {
	if errors.Is(err, os.ErrPermission) && os.Geteuid() > 0 {
		err = fmt.Errorf("%w: restore as root (in a container: --user 0); the files then go to the owner of %s", err, dataDir)
	}
	return err
}

func restoreDir(ctx context.Context, dir, dataDir string, o RestoreOptions) (none Result, err error) {
	unlockFrom, err := lock(dir, false)
	if err != nil {
		return none, err
	}
	defer unlockFrom()
	from, err := Newest(dir)
	if err != nil || from == "" {
		return none, cmp.Or(err, unsuitable("%s has no backup: name the directory that mortarmq backup was given", dir))
	}
	was, err := readSuperblock(from)
	if err != nil {
		return none, err
	}
	r := restorer{ctx: ctx, source: backupsource.New(newTree(from).read, "backup", 0)}
	return r.run(was, metadataFirst(from, &was), dataDir, o)
}

// superblock returns the superblock of the restored directory. A restore begins
// a new history, so either its cluster id or its lineage is new.
func (o RestoreOptions) superblock(sb format.Superblock) format.Superblock {
	sb.NodeID, sb.Clustered, sb.Learner, sb.Lineage = cmp.Or(o.NodeID, 1), false, false, format.Lineage{}
	if o.SameCluster {
		rand.Read(sb.Lineage.Draw[:])
	} else {
		rand.Read(sb.ClusterID[:])
	}
	return sb
}

// metadataFirst names the first file of the metadata log. If that is missing,
// the walk says so.
func metadataFirst(root string, sb *format.Superblock) (first uint64) {
	list, _ := names(filepath.Join(root, format.MetadataDir))
	for _, name := range list {
		if n, ok := format.ParseMetadataName(name); ok && n <= sb.SnapshotRecords {
			first = max(first, n)
		}
	}
	return first
}

// restorer is one Restore.
type restorer struct {
	ctx    context.Context
	source *backupsource.Source
	to     *tree
	result Result
}

func (r *restorer) run(was format.Superblock, metadataFirst uint64, dataDir string, o RestoreOptions) (none Result, err error) {
	owner := ownerFor(dataDir)
	list, unlock, err := claim(dataDir, owner)
	if err != nil {
		return none, err
	}
	defer unlock()
	if len(list) > 0 {
		return none, unsuitable("%s is not empty: move it away, or choose another directory", dataDir)
	}
	sb := o.superblock(was)
	r.result = resultOf(&sb)
	r.to = newTree(dataDir)
	r.to.owner = owner
	err = catchup.Walk(&was, metadataFirst, r.copyFile)
	if err == nil {
		err = checkState(dataDir, &sb, "backup")
	}
	if err == nil && o.PauseRetention {
		err = r.to.pauseRetention() // before the superblock lets a broker start
	}
	if err == nil {
		err = r.to.finish(sb)
	}
	if err != nil {
		return none, errors.Join(err, r.to.remove(format.SuperblockName, PauseName), r.to.remove(topDirs[:]...))
	}
	return r.result, nil
}

func (r *restorer) copyFile(f *catchup.File) error {
	err := r.to.create(f.Path(), func(out *os.File) error {
		synced := &syncedFile{file: out}
		if err := r.source.Feed(r.ctx, f, synced.append); err != nil {
			return err
		}
		return format.SetCluster(out, r.result.ClusterID)
	})
	r.result.CopiedBytes += f.Checked()
	name, index := f.Index()
	if err != nil || index == nil {
		return err
	}
	return r.to.create(name, func(out *os.File) error {
		if _, err := out.Write(index); err != nil {
			return err
		}
		return format.SetCluster(out, r.result.ClusterID)
	})
}
