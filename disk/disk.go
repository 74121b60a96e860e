// Package disk is the contract between the broker and its files: a queue to
// which requests are submitted and from which their completions are polled.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The life of a request: the broker fills in a Request during a turn, the
// driver submits it when the turn has ended, the disk executes it, and its
// Completion comes back as a later input with the request's Tag. A submission
// never blocks, never calls back and never fails on the spot: every failure is
// a completion.
//
// Invariants that every implementation keeps (package disktest checks them on
// osdisk and on the simulated disk):
//
//  1. Every submitted request is completed exactly once.
//  2. LaneJournal and LaneBackground are ordered: their requests are executed
//     and completed one after another in the order of submission, whether they
//     succeed or fail. Requests of LaneRead are executed in any order. There is
//     no order between lanes: a submitter that needs one waits for a
//     completion.
//  3. A Sync that completes with OK makes durable every Write, Zero and
//     Truncate of that file that completed before the Sync was submitted, and
//     those that precede it in its own lane. It does not make the file's name
//     durable: the name of a created or renamed file needs a SyncDir of its
//     directory, and the name of the root needs a SyncRoot.
//  4. The disk borrows Buf from submission to completion. A Write does not
//     change it, a Read fills it.
//  5. A Read is short only at the end of the file (N is the number of bytes
//     read). Bytes inside the file that were never written read as zeros.
//  6. After a failed Write, Zero or Truncate the bytes of its range are
//     unspecified. After a failed Sync the file's writes since its last
//     successful Sync may or may not be durable, and a later Sync that succeeds
//     does not change that.
//  7. The submitter chooses the handles: Open binds one, Close frees it, even
//     when the Close fails. A request on a handle that is not open completes
//     with ErrBadHandle. A handle is bound to one file at a time.
//  8. Paths are relative to the disk's root and slash-separated, without empty,
//     "." and ".." elements (ValidPath). The empty path is the root itself. It
//     can be listed and synced, but not removed or renamed.
//  9. A handle stays bound to its file when the file is renamed, replaced or
//     removed. A Write, Zero or Truncate on a handle opened with FlagReadOnly
//     completes with ErrPermission. An Open of a handle that is already bound
//     completes with ErrInvalid and leaves the handle as it was.
//
// A disk does not cache or retry requests, and does not interpret their bytes.
package disk

import "strconv"

// Kind is what a request asks for.
type Kind uint8

// The kinds of request. A request's fields that its kind does not mention are
// ignored.
const (
	KindInvalid Kind = iota
	// KindOpen binds Handle to the file at Path, in the way that Flags say. It
	// completes with N set to the file's size in bytes.
	KindOpen
	// KindClose frees Handle.
	KindClose
	// KindRead fills Buf from Offset. N is the number of bytes read.
	KindRead
	// KindWrite writes Buf at Offset. N is len(Buf) when it succeeds.
	KindWrite
	// KindZero writes Length zero bytes at Offset. Zeros that it appends to a
	// file take their space and read as zeros, but the disk may only allocate
	// them. Zeros within the file really overwrite what was there.
	KindZero
	// KindSync makes the file's data and size durable (fdatasync).
	KindSync
	// KindTruncate sets the file's size to Offset.
	KindTruncate
	// KindRename renames Path to Path2 and replaces what is there. It is
	// atomic: it happens as a whole or not at all. It is durable after a
	// SyncDir of both parent directories.
	KindRename
	// KindRemove removes the file at Path, or the directory if it is empty. It
	// is durable after a SyncDir of its parent.
	KindRemove
	// KindMkdir creates the directory Path and its missing parents. It succeeds
	// if the directory exists already. The disk itself syncs the name of every
	// directory that it creates except the last. That name is durable after a
	// SyncDir of its parent.
	KindMkdir
	// KindSyncDir makes the names in the directory Path durable.
	KindSyncDir
	// KindList completes with Entries set to the content of the directory Path,
	// sorted by name.
	KindList
	// KindSpace completes with N set to the bytes that are free for the broker,
	// and Total to the size of the file system in bytes. N is less while the
	// file system runs out of inodes.
	KindSpace
	// KindSyncRoot makes durable the name of the root, and the names of the
	// directories above it that were created together with it. Until one
	// succeeds, a power loss can remove a newly created root with everything
	// that was synced in it.
	KindSyncRoot
)

var kindNames = [...]string{
	"invalid", "open", "close", "read", "write", "zero", "sync", "truncate", "rename", "remove", "mkdir", "syncdir", "list", "space", "syncroot",
}

func (k Kind) String() string {
	if int(k) < len(kindNames) {
		return kindNames[k]
	}
	return "kind(" + strconv.Itoa(int(k)) + ")"
}

// Flags of KindOpen.
const (
	// FlagCreate creates the file if it does not exist.
	FlagCreate uint8 = 1 << iota
	// FlagExclusive makes FlagCreate fail with ErrExist if the file exists.
	FlagExclusive
	// FlagReadOnly opens the file for reading only.
	FlagReadOnly
	// FlagDirect asks for requests that bypass the page cache. The submitter
	// promises that Offset, Length, len(Buf) and Buf's address are multiples of
	// Alignment in every Read, Write and Zero of the handle (AlignedBuffer
	// returns such a Buf). A disk that does not support direct requests opens
	// the file as usual.
	FlagDirect
	// FlagLog says that the file is written from front to back, and through
	// this handle alone. The disk then writes the zeros that KindZero appends
	// whenever that makes the later syncs faster.
	FlagLog
)

// Alignment is the unit of direct requests and of the journal's writes, in
// bytes.
const Alignment = 4096

// Lane is a queue that requests wait in.
type Lane uint8

// A lane is one of the disk's request queues. LaneJournal never waits for the
// others. LaneBackground is for segments, checkpoints and the metadata log.
// LaneRead is the bounded read pool.
const (
	LaneJournal Lane = iota
	LaneBackground
	LaneRead
	LaneCount = 3
)

// Handle is the submitter's name for an open file.
type Handle uint32

// Tag comes back unchanged with the completion. It names the part of the broker
// that submitted the request (Owner), the slot in which that part keeps it, and
// the generation of that slot (Gen). A completion for an earlier generation is
// stale, and is dropped.
type Tag struct {
	Owner uint8
	Slot  uint32
	Gen   uint32
}

// Request is one request to the disk. Kind decides which fields it uses.
type Request struct {
	Kind   Kind
	Lane   Lane
	Flags  uint8
	Tag    Tag
	Handle Handle
	Offset int64
	Length int64
	Buf    []byte
	Path   string
	Path2  string
}

// DirEntry is one name in a directory.
type DirEntry struct {
	Name string
	Size int64
	Dir  bool
	// Irregular is set for what is neither a file nor a directory (see
	// ErrNotRegular).
	Irregular bool
}

// Completion is the outcome of one request. Tag, Kind, Lane, Handle and Buf are
// those of the request.
type Completion struct {
	Tag     Tag
	Kind    Kind
	Lane    Lane
	Err     Errno
	Handle  Handle
	N       int64
	Total   int64
	Buf     []byte
	Entries []DirEntry
}

// Counters count what a disk has done since it was opened.
type Counters struct {
	Reads, ReadBytes   uint64
	Writes, WriteBytes uint64
	Syncs              uint64
}

// Disk is a submission queue for files. One goroutine at a time submits and
// polls.
type Disk interface {
	// Submit queues the requests. It copies the slice, but not the buffers.
	Submit(reqs []Request)
	// Poll appends to into what has completed since the last call, and returns
	// it. It never blocks. How a driver learns that there is something to poll
	// is up to the implementation (a wake function, or virtual time).
	Poll(into []Completion) []Completion
	// Counters returns what the disk has done so far.
	Counters() Counters
}
