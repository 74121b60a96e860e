package catchup

import (
	"strconv"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
)

// On a poor link a large copy may never get through in one attempt. So an
// attempt that fails moves its whole segments aside. The next one may copy
// another checkpoint, so it checks them as it does this node's own (own.go).

var savedDir = format.Incoming("saved")

// savedSegments are the segments that failed attempts have fetched.
type savedSegments struct {
	byFile  map[file]savedSegment // in savedDir
	fetched []savedSegment        // in the present copy
	names   int                   // given so far
}

type savedSegment struct {
	file file
	size int64
	path string // in savedDir
}

// add notes a file that is whole and synced in the present copy.
func (s *savedSegments) add(f file, size int64) {
	// Each node has shared segments of its own, and the source may change.
	if f.kind == fileSegment && f.topic != format.SharedTopic {
		s.names++
		s.fetched = append(s.fetched, savedSegment{f, size, savedDir + "/" + strconv.Itoa(s.names)})
	}
}

func (s *savedSegments) isEmpty() bool { return len(s.byFile)+len(s.fetched) == 0 }

// saveSegments moves the segments of a failed attempt aside, and removes its
// other files.
func (f *Fetcher) saveSegments() {
	f.stage = fetchSaving
	if f.saved.byFile == nil {
		f.saved.byFile = map[file]savedSegment{}
	}
	steps := []disk.Request{closeFile(), mkdir(savedDir)}
	for _, s := range f.saved.fetched {
		steps = append(steps, rename(format.Incoming(s.file.path(&f.offer)), s.path))
		f.saved.byFile[s.file] = s
	}
	f.saved.fetched = nil
	f.do(func() { f.removeDirs(dirs[:]) }, append(steps, syncDir(savedDir))...)
}

func (f *Fetcher) removeDirs(left []string) {
	if len(left) == 0 {
		f.do(func() { f.stage = fetchIdle }, syncDir(format.IncomingDir))
		return
	}
	f.removeAll(format.Incoming(left[0]), func() { f.removeDirs(left[1:]) })
}

// Discard removes what failed attempts have saved, unless an attempt is under
// way. It is called when the node no longer waits for a copy.
func (f *Fetcher) Discard() {
	if f.stage == fetchIdle && !f.saved.isEmpty() {
		f.removeFiles()
	}
}

// removeFiles removes the files of all attempts.
func (f *Fetcher) removeFiles() {
	f.stage, f.saved = fetchRemoving, savedSegments{}
	f.do(func() { f.removeIncoming(func() { f.stage = fetchIdle }) }, closeFile())
}

// reuse moves a saved segment that the source has too into the copy.
func (f *Fetcher) reuse(s savedSegment) {
	f.Coverage.Reach("catchup.segment_reused")
	f.do(func() {
		delete(f.saved.byFile, s.file)
		f.saved.add(s.file, s.size)
		f.stream.then()
	}, closeFile(), rename(s.path, format.Incoming(s.file.path(&f.offer))), syncDir(savedDir))
}
