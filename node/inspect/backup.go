package inspect

// BackupChunkBytes is the most that one QueryBackupRead reads.
const BackupChunkBytes = 256 << 10

// BackupQuery names a backup that runs, and a part of one of its files.
type BackupQuery struct {
	ID     uint64
	Path   string
	Offset int64
	Into   []byte // the node borrows it until it answers
}

// BackupAnswer answers the queries of a backup.
type BackupAnswer struct {
	// Of QueryBackupBegin.
	ID            uint64
	Superblock    []byte // slot 0; it names the checkpoint
	MetadataFirst uint64 // names the first file of the metadata log

	// Of QueryBackupRead.
	Read int   // bytes of Into
	Size int64 // of the file
}
