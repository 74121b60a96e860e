//go:build linux || darwin

package osdisk

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/disk"
)

// Goal, invariant 3: the lane can be claimed for an inline run only while none
// of its requests is under way or unpolled.
func TestRunInline(t *testing.T) {
	d, woken := openDisk(t, t.TempDir())
	open := []disk.Request{{Kind: disk.KindOpen, Handle: 1, Path: "a", Flags: disk.FlagCreate}}
	d.Submit(open)
	pair := []disk.Request{
		{Kind: disk.KindWrite, Handle: 1, Buf: []byte("inline"), Tag: disk.Tag{Slot: 1}},
		{Kind: disk.KindSync, Handle: 1, Tag: disk.Tag{Slot: 2}},
	}
	if d.ClaimInline(pair) {
		t.Fatal("ran inline before an unpolled completion of its lane")
	}
	pollUntil(d, woken, 1)
	awaitIdle(d)
	got, ok := runInline(d, pair, make([]disk.Completion, 1, 8))
	if !ok || len(got) != 3 || got[1].Tag.Slot != 1 || got[2].Tag.Slot != 2 || got[1].Err != disk.OK || got[2].Err != disk.OK {
		t.Fatalf("inline: %v %+v", ok, got)
	}
	if extra := d.Poll(nil); len(extra) != 0 {
		t.Errorf("what ran inline is polled again: %+v", extra)
	}
	pair[0].Lane = disk.LaneBackground
	if d.ClaimInline(pair) {
		t.Error("ran another lane's request inline")
	}
	if b, err := os.ReadFile(filepath.Join(d.root, "a")); err != nil || string(b) != "inline" {
		t.Errorf("the file holds %q, %v", b, err)
	}
}

// awaitIdle waits for the journal's worker, which unlocks the lane just after
// it has posted its completions.
func awaitIdle(d *Disk) {
	for !d.journalBusy.TryLock() {
		runtime.Gosched()
	}
	d.journalBusy.Unlock()
}

// runInline runs reqs inline, if the lane is idle, and keeps the completions.
func runInline(d *Disk, reqs []disk.Request, into []disk.Completion) ([]disk.Completion, bool) {
	if !d.ClaimInline(reqs) {
		return into, false
	}
	return d.RunInline(reqs, into, func() bool { return true })
}

// Goal, invariant 3: when RunInline's caller does not keep the completions,
// Poll returns them. Requests submitted during the run wait for it, and no
// other inline run starts.
func TestRunInlineNotKept(t *testing.T) {
	d, woken := openDisk(t, t.TempDir())
	write := func(i uint32) []disk.Request {
		return []disk.Request{
			{Kind: disk.KindWrite, Handle: 1, Buf: []byte{byte(i)}, Tag: disk.Tag{Slot: i}},
			{Kind: disk.KindSync, Handle: 1, Tag: disk.Tag{Slot: i + 1}},
		}
	}
	open := []disk.Request{{Kind: disk.KindOpen, Handle: 1, Path: "a", Flags: disk.FlagCreate}}
	if _, ok := runInline(d, open, nil); !ok {
		t.Fatal("an idle lane was refused")
	}
	inside, release, left := make(chan struct{}), make(chan struct{}), make(chan bool)
	if !d.ClaimInline(write(10)) {
		t.Fatal("an idle lane was refused")
	}
	go func() {
		_, kept := d.RunInline(write(10), nil, func() bool {
			close(inside)
			<-release
			return false
		})
		left <- kept
	}()
	<-inside
	if d.ClaimInline(write(20)) {
		t.Error("two inline runs at once")
	}
	d.Submit(write(20))
	d.Submit([]disk.Request{{Kind: disk.KindSpace, Lane: disk.LaneBackground}})
	if got := pollUntil(d, woken, 1); got[0].Kind != disk.KindSpace {
		t.Fatalf("%+v passed the inline run", got)
	}
	close(release)
	if <-left {
		t.Error("the completions were kept although keep returned false")
	}
	var slots []uint32
	for _, c := range pollUntil(d, woken, 4) {
		slots = append(slots, c.Tag.Slot)
	}
	if !slices.Equal(slots, []uint32{10, 11, 20, 21}) {
		t.Errorf("the lane completed in the order %v", slots)
	}
	if b, err := os.ReadFile(filepath.Join(d.root, "a")); err != nil || string(b) != "\x14" {
		t.Errorf("the file holds %q, %v", b, err)
	}
	awaitIdle(d)
	if _, ok := runInline(d, write(30), nil); !ok {
		t.Error("the lane is not idle again")
	}
}
