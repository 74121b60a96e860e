package backup

import (
	"fmt"
	"os"

	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/format"
)

// syncBytes is how much of a file is written between two syncs. A long sync
// would hold up a broker on the same disk.
const syncBytes = 2 << 20

// Result describes a backup, or a restored directory.
type Result struct {
	ClusterID [16]byte
	Op        uint64 // the last entry that it has
	// CopiedBytes were fetched or restored, and KeptBytes were there before.
	// Indexes do not count: they are made anew.
	CopiedBytes, KeptBytes int64
}

func resultOf(sb *format.Superblock) Result {
	return Result{ClusterID: sb.ClusterID, Op: uint64(sb.CheckpointOp)}
}

// reader returns bytes of a file from an offset on, and the file's size.
type reader func(offset int64) (data []byte, size int64, err error)

// copyRest verifies the rest of f, and appends it to out. owner names the
// source in an error.
func copyRest(out *syncedFile, f *catchup.File, owner string, read reader) error {
	for at, done := f.Checked(), false; !done; {
		b, size, err := read(at)
		if err != nil {
			return err
		}
		if done, err = f.Feed(b, size); err != nil {
			return fmt.Errorf("the %s's file %s is damaged at offset %d: %w", owner, f.Path(), f.Checked(), err)
		}
		if done {
			b = b[:f.Checked()-at]
		}
		if _, err := out.Write(b); err != nil {
			return err
		}
		at += int64(len(b))
	}
	return nil
}

// syncedFile syncs after each syncBytes.
type syncedFile struct {
	file     *os.File
	unsynced int
}

func (s *syncedFile) Write(b []byte) (int, error) {
	n, err := s.file.Write(b)
	if s.unsynced += n; err == nil && s.unsynced >= syncBytes {
		s.unsynced, err = 0, s.file.Sync()
	}
	return n, err
}
