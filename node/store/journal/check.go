package journal

import (
	"cmp"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// Expected is what the superblock says about the journal.
type Expected struct {
	ClusterID [16]byte
	First     uint64 // the first file that is needed
	Newest    uint64 // the newest file that is known to have a header, 0 for none
	// The checkpoint is an entry that was flushed.
	Checkpoint     op.Number
	CheckpointHash op.Hash
	Promised       op.Epoch // no entry is of a higher epoch
	KeepOlder      bool     // keep files before First (older.go)
}

// checkStage is the stage of a checker.
type checkStage uint8

const (
	checkList       checkStage = iota // the directory is listed
	checkHeaders                      // the headers of all files are read
	checkEntries                      // the files that count are read to the end (checkentries.go)
	checkOlderFiles                   // the headers of older files are read (older.go)
)

// checker reads the journal to its end, and tells a torn end from damage. It
// changes nothing.
type checker struct {
	j        *Journal
	requests inflight.Requests // the list
	retry    inflight.Retry    // of the list
	cursor   cursor
	expected Expected
	stage    checkStage
	at       int      // the current file, in Journal.files
	older    fileList // those before the first one that is needed

	started   bool // tip and tipHash are set
	tip       op.Number
	tipHash   op.Hash
	header    op.Header // of the entry tip
	durableTo op.Number // the highest that was found

	// What follows the end of the chain does not count, but for durableTo in
	// the prefixes of writes.
	chainEnded bool
	end        chainEnd
}

// chainEnd is the place at which the chain of entries ended.
type chainEnd struct {
	path   string
	offset int64
	why    string
	torn   bool // something was written there: the end is worth a report
}

// headerDamaged is the damage of a file that had a header and has none.
const headerDamaged = "the file's header is damaged"

// Check begins recovery. EventChecked, EventDamage or EventRefused follows.
func (j *Journal) Check(e Expected) {
	if j.phase != phaseNew {
		panic("journal: Check of a journal that is open")
	}
	j.phase, j.clusterID, j.newestFile = phaseChecking, e.ClusterID, e.Newest
	j.checker.expected, j.checker.stage = e, checkList
	j.checker.list()
}

func (k *checker) list() {
	k.requests.Submit(&k.j.queue, disk.Request{Kind: disk.KindList, Lane: disk.LaneRead, Path: "journal"})
}

// listed sorts the files into those that are needed and those that are retired,
// and begins to read headers.
func (k *checker) listed() {
	j := k.j
	if k.requests.CanRetry() {
		k.retry.Schedule(j.now.Add(j.options.RetryEvery))
		return
	}
	next := k.expected.Checkpoint + 1
	if k.requests.Err != disk.OK {
		j.unreadable("journal", 0, next, k.requests.Err)
		return
	}
	for _, e := range k.requests.Entries {
		number, ok := format.ParseJournalName(e.Name)
		switch {
		case !ok || e.Dir:
		case number < k.expected.First && k.expected.KeepOlder && e.Size >= j.options.FileBytesMin && !e.Irregular:
			k.older = append(k.older, file{number: number, size: e.Size})
		case number < k.expected.First:
			j.retirer.add(number, e.Size)
		case e.Irregular:
			j.damaged(format.JournalName(number), 0, next, disk.ErrNotRegular.String())
			return
		default:
			j.files = append(j.files, file{number: number, size: e.Size})
		}
	}
	k.requests.Entries = nil
	byNumber := func(a, b file) int { return cmp.Compare(a.number, b.number) }
	slices.SortFunc(j.files, byNumber)
	slices.SortFunc(k.older, byNumber)
	if len(j.files) == 0 {
		k.missing(k.expected.First, next)
		return
	}
	for i := range j.files {
		if !k.checkSize(&j.files[i], format.JournalBlock) {
			return
		}
	}
	k.stage, k.at = checkHeaders, 0
	k.cursor.open(j.files[0].number)
}

// checkSize aborts recovery, and returns false, if a file is cut short. A file
// has its size, durably, before anything is written to it, and the superblock
// knows which files have been written to.
func (k *checker) checkSize(f *file, least int64) bool {
	if f.number <= k.expected.Newest && f.size < least {
		k.j.damaged(f.path(), f.size, k.expected.Checkpoint+1, "the file is cut short")
		return false
	}
	return true
}

// missing aborts recovery because a file is missing. entry is the first entry
// that is lost with it.
func (k *checker) missing(number uint64, entry op.Number) {
	k.j.damaged(format.JournalName(number), 0, entry, "the file is missing")
}

// advance handles what the cursor finds, until a request is in flight.
func (k *checker) advance() {
	for k.j.phase == phaseChecking {
		f := k.cursor.step()
		switch {
		case f == foundPending:
			return
		case k.stage == checkOlderFiles:
			k.checkOlder(f)
		case f == foundError:
			k.j.unreadable(format.JournalName(k.cursor.number), k.cursor.pos, k.tip+1, k.cursor.errno)
		case k.stage == checkHeaders:
			k.checkHeader(f)
		default:
			k.checkFile(f)
		}
	}
}

// checkHeader takes the header of the current file, and opens the next file
// once the current one is closed. After the last one it begins to check
// entries.
func (k *checker) checkHeader(f found) {
	files := k.j.files
	if f == foundHeader {
		k.readHeader(&files[k.at])
		return
	}
	if k.at++; k.at < len(files) {
		k.cursor.open(files[k.at].number)
		return
	}
	if !k.checkGaps() {
		return
	}
	files.setLimits()
	k.stage, k.at = checkEntries, -1
	k.tip, k.tipHash = k.expected.Checkpoint, k.expected.CheckpointHash
	k.durableTo = k.expected.Checkpoint
	k.end.path, k.end.why = files[0].path(), headerDamaged
	k.openNext()
}

func (k *checker) readHeader(f *file) {
	f.size = k.cursor.Size
	h, err := format.DecodeJournalHeader(k.cursor.header)
	var newer *format.VersionError
	switch {
	case errors.As(err, &newer):
		k.j.refuse(f.path(), newer.Version, "this binary cannot read it: start a newer one")
		return
	case err == nil && h.ClusterID != k.expected.ClusterID:
		k.j.refuse(f.path(), 0, "a journal file of another cluster")
		return
	case err == nil && h.File == f.number:
		f.hasHeader, f.version, f.first, f.prevHash = true, h.FormatVersion, h.First, h.PrevHash
		f.declared = h.Bytes
		if !k.checkSize(f, cmp.Or(h.Bytes, k.j.options.FileBytes)) {
			return
		}
	}
	k.cursor.close()
}

// checkGaps reports whether all files are there from the newest one with a
// header to the last one, and to the newest one that the superblock knows.
// Whether a file before them is missing follows from the chain of entries,
// since a start removes files that it has emptied.
func (k *checker) checkGaps() bool {
	files := k.j.files
	expect, from := k.expected.First, 0
	for i := range files {
		if f := &files[i]; f.hasHeader {
			expect, from = f.number, i
		}
	}
	for i := from; i < len(files) && files[i].number == expect; i++ {
		expect++
	}
	if expect > max(k.expected.Newest, files[len(files)-1].number) {
		return true
	}
	k.missing(expect, k.expected.Checkpoint+1)
	return false
}
