//go:build linux || darwin

package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/disk/osdisk"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/server"
)

const (
	// onVolatileDisk, as the first argument, makes the test binary a broker
	// whose power can be cut.
	onVolatileDisk = "on-volatile-disk"
	powerCutSignal = syscall.SIGUSR1
)

// runOnVolatileDisk serves until powerCutSignal.
func runOnVolatileDisk(args []string) {
	c := must(config.Load(args, io.Discard))
	d := openVolatileDisk(c.DataDir)
	cut := make(chan os.Signal, 1)
	signal.Notify(cut, powerCutSignal)
	go func() {
		<-cut
		// The worst moment is between a write and its sync, so wait for one.
		d.failsAtSync.Store(true)
		time.Sleep(30 * time.Millisecond)
		d.mu.Lock()
		d.cutPower()
	}()
	limits := server.Limits{Segments: 256, Clients: 256, Strangers: 64, Accepted: 512, HTTP: 256}
	s := must(server.Open(c, server.Options{Log: newLogger(c, os.Stderr), Limits: limits, Disk: d}))
	panic(s.Run(context.Background()))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// volatileDisk is a real directory that can take back each write since the last
// sync of its file. After a kill, the page cache would still have these. Only
// the simulator also tears writes, and takes back names and truncations.
type volatileDisk struct {
	disk.Disk
	root        string
	woken       chan struct{}
	failsAtSync atomic.Bool

	mu       sync.Mutex
	done     []disk.Completion
	files    map[disk.Handle]*os.File
	unsynced []unsyncedWrite
}

// unsyncedWrite has what a write has replaced.
type unsyncedWrite struct {
	file   *os.File // the garbage collector closes it
	before os.FileInfo
	offset int64
	old    []byte
}

func openVolatileDisk(root string) *volatileDisk {
	d := &volatileDisk{root: root, woken: make(chan struct{}, 1), files: map[disk.Handle]*os.File{}}
	d.Disk = must(osdisk.Open(root, func() {
		select {
		case d.woken <- struct{}{}:
		default:
		}
	}))
	return d
}

func (d *volatileDisk) Submit(reqs []disk.Request) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range reqs {
		if file := d.files[r.Handle]; file != nil {
			d.track(file, r)
		}
		c := d.execute(r)
		if r.Kind == disk.KindOpen && c.Err == disk.OK {
			d.files[r.Handle] = must(os.OpenFile(filepath.Join(d.root, r.Path), os.O_RDWR, 0))
		}
		d.done = append(d.done, c)
	}
}

func (d *volatileDisk) track(file *os.File, r disk.Request) {
	switch r.Kind {
	case disk.KindWrite, disk.KindZero:
		length := int64(len(r.Buf))
		if r.Kind == disk.KindZero {
			length = r.Length
		}
		old := must(io.ReadAll(io.NewSectionReader(file, r.Offset, length)))
		d.unsynced = append(d.unsynced, unsyncedWrite{file, must(file.Stat()), r.Offset, old})
	case disk.KindSync, disk.KindTruncate:
		if d.failsAtSync.Load() {
			d.cutPower()
		}
		info := must(file.Stat())
		d.unsynced = slices.DeleteFunc(d.unsynced, func(w unsyncedWrite) bool { return os.SameFile(w.before, info) })
	case disk.KindClose:
		delete(d.files, r.Handle)
	}
}

func (d *volatileDisk) execute(r disk.Request) disk.Completion {
	d.Disk.Submit([]disk.Request{r})
	for {
		if done := d.Disk.Poll(nil); len(done) > 0 {
			return done[0]
		}
		<-d.woken
	}
}

func (d *volatileDisk) Poll(into []disk.Completion) []disk.Completion {
	d.mu.Lock()
	defer d.mu.Unlock()
	into = append(into, d.done...)
	d.done = nil
	return into
}

func (d *volatileDisk) cutPower() {
	d.loseUnsynced()
	os.Exit(0)
}

func (d *volatileDisk) loseUnsynced() {
	for _, w := range slices.Backward(d.unsynced) {
		must(w.file.WriteAt(w.old, w.offset))
		if err := w.file.Truncate(w.before.Size()); err != nil {
			panic(err)
		}
	}
}

// Goal: a power cut keeps what was synced, and nothing else.
func TestVolatileDisk(t *testing.T) {
	d := openVolatileDisk(t.TempDir())
	defer d.Disk.(*osdisk.Disk).Close()
	d.Submit([]disk.Request{
		{Kind: disk.KindOpen, Handle: 1, Path: "file", Flags: disk.FlagCreate},
		{Kind: disk.KindWrite, Handle: 1, Buf: []byte("synced")},
		{Kind: disk.KindSync, Handle: 1},
		{Kind: disk.KindWrite, Handle: 1, Offset: 4, Buf: []byte(" is missing")},
		{Kind: disk.KindZero, Handle: 1, Length: 5},
		{Kind: disk.KindClose, Handle: 1},
	})
	d.loseUnsynced()
	if got := must(os.ReadFile(filepath.Join(d.root, "file"))); string(got) != "synced" {
		t.Errorf("the file has %q", got)
	}
}
