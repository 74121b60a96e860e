package api

import "time"

// Backup is a backup that has begun. The broker keeps the files of a checkpoint
// for it.
type Backup struct {
	ID Uint64 `json:"id"`
	// Superblock is slot 0 of the superblock that names the checkpoint.
	Superblock []byte `json:"superblock"`
	// MetadataFirst names the first file of the metadata log that it needs.
	MetadataFirst Uint64 `json:"metadata_first"`
}

const (
	// BackupEveryMax is the longest interval of a series of backups.
	BackupEveryMax = 31 * 24 * time.Hour
	// BackupReadBytesMax is the most that one request reads of a file.
	BackupReadBytesMax = 4 << 20
	// FileSizeHeader has the size of the whole file in the answer to it.
	FileSizeHeader = "Mortarmq-File-Size"
)
