package store

import (
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// ballast is a file of zeros that holds the room for a checkpoint. The reserve
// binds only this process: another one can fill the disk to its last byte, and
// then the checkpoint that would free space could not be written.
//
// Nothing is read from the file, and nothing depends on it. So it is never
// synced, and a request that fails is left to the next attempt.
type ballast struct {
	store    *Store
	requests inflight.Requests
	opening  bool  // the request in flight opens the file
	removed  bool  // and has not been made again
	bytes    int64 // that the file is known to have
	growth   int64 // bytes that are being added
}

// kept reports whether the directory may have the file. A release that reads
// only older versions would never remove it.
func (b *ballast) kept() bool { return b.store.logVersion >= format.VersionFourth }

// lacking returns how many bytes the file should grow by now.
func (b *ballast) lacking() int64 {
	s := b.store
	wanted := min(s.options.checkpointRoom(s.checkpointer.bytes), s.freeSpace.total/16)
	if b.bytes >= wanted-wanted/8 {
		return 0 // not for every byte that the checkpoint grows by
	}
	// A long write would hold up the segments, which share its lane.
	step := min(wanted-b.bytes, s.options.checkpointRoom(0)) &^ (disk.Alignment - 1)
	if f := &s.freeSpace; f.low || f.left()-2*step < f.wanted(0) {
		return 0
	}
	return step
}

// grow is called with each answer about the free space. The file is opened
// first, because an earlier life may have made it.
func (b *ballast) grow() {
	if !b.kept() || b.store.state != stateRunning || b.requests.Busy() || b.lacking() == 0 {
		return
	}
	b.opening, b.removed = true, false
	b.submit(disk.Request{Kind: disk.KindOpen, Flags: disk.FlagCreate | disk.FlagDirect, Path: format.BallastName})
}

func (b *ballast) complete(c *disk.Completion) {
	if !b.requests.Complete(c) {
		return
	}
	opened := b.opening && b.requests.Err == disk.OK
	if b.requests.Err == disk.OK {
		b.bytes += b.growth
	}
	b.opening, b.growth = false, 0
	if b.removed {
		b.store.freeSpace.askSoon()
	}
	if !opened {
		return
	}
	b.bytes = b.requests.N &^ (disk.Alignment - 1)
	if b.growth = b.lacking(); b.growth > 0 {
		b.store.freeSpace.addAppended(b.growth)
		b.submit(disk.Request{Kind: disk.KindZero, Offset: b.bytes, Length: b.growth})
	}
	b.submit(disk.Request{Kind: disk.KindClose})
}

// release removes the file, unless that would be in vain: the next checkpoint
// would take the room for good, and a later deletion would find none.
func (b *ballast) release() {
	s := b.store
	frees := s.segments.Dropped() > 0 || s.segments.CutsWait() || s.Checkpointing() && s.cleaner.cuts || s.journal.Stalled()
	if !frees || !b.kept() || b.removed || b.requests.Busy() {
		return
	}
	s.options.Coverage.Reach("store.ballast_released")
	b.removed, b.bytes = true, 0
	b.submit(disk.Request{Kind: disk.KindRemove, Path: format.BallastName})
}

func (b *ballast) submit(r disk.Request) {
	r.Lane, r.Handle = disk.LaneBackground, handleBallast
	b.requests.Submit(&b.store.queue, r)
}
