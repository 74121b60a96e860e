package store

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"pgregory.net/rapid"
)

// replicaRun is a node that gets the entries of a log from its leader, and
// applies those that are committed.
type replicaRun struct {
	w   *world
	app *app
	log []op.Entry // the one that is committed in the end

	joined int // entries of log in the journal; others may follow
	commit int // how much of log is known to be committed
}

// start begins a run and recovers. Entries that the log does not have are
// truncated.
func (r *replicaRun) start() {
	w := r.w
	r.app = &app{w: w, segmentMax: func(e op.Epoch) uint32 { return 4096 << (e % 3) }}
	w.afterEvent = func(ev *Event) {
		if ev.Kind != EventEntry || ev.Entry.Header.Number <= w.loaded.Commit {
			r.app.onEvent(ev)
		}
	}
	w.start()
	w.recover()
	if w.recovered.Promised == 0 {
		w.promise(100)
	}
	r.joined = int(w.loaded.Number)
	for _, e := range w.entries {
		if r.joined < len(r.log) && e.hash == r.log[r.joined].Hash() {
			r.joined++
		}
	}
	if r.joined < r.commit {
		w.t.Fatalf("recovered %d entries, committed %d", r.joined, r.commit)
	}
	r.cut()
	r.apply()
}

// cut truncates what the log does not have.
func (r *replicaRun) cut() {
	w := r.w
	w.until("room to truncate", w.s.CanAppend)
	if last, _ := w.s.Last(); int(last) == r.joined {
		return
	}
	var hash op.Hash
	if r.joined > 0 {
		hash = r.log[r.joined-1].Hash()
	}
	done := w.events[EventTruncated]
	w.s.Truncate(op.Number(r.joined), hash)
	w.turn()
	w.until("Truncated", func() bool { return w.events[EventTruncated] > done })
	w.flushed = op.Number(r.joined)
}

// appendLog appends the next n entries of the log.
func (r *replicaRun) appendLog(n int) {
	r.cut()
	b := &op.Builder{}
	for _, e := range r.log[r.joined:min(r.joined+n, len(r.log))] {
		b.AddRaw(&e)
		r.joined++
	}
	if b.Entries() > 0 {
		r.w.s.Append(b)
		r.w.turn()
	}
}

// apply applies what is committed and flushed.
func (r *replicaRun) apply() {
	for int(r.app.applied) < min(r.commit, r.joined, int(r.w.flushed)) {
		e := &r.log[r.app.applied]
		r.app.apply(e.Header.Number, e.Header.Epoch, e.Header.LogTime, e.Hash(), e.Body)
	}
	r.w.turn()
}

// finish appends and applies the rest, and returns all files of partitions once
// a checkpoint has them.
func (r *replicaRun) finish() map[string][]byte {
	w := r.w
	r.appendLog(len(r.log))
	w.until("the last flush", func() bool { return int(w.flushed) == len(r.log) })
	r.commit = len(r.log)
	r.apply()
	w.until("the last checkpoint", func() bool {
		r.app.endTurn(true, 3)
		w.turn()
		return int(w.s.CheckpointOp()) == len(r.log) && !w.s.Checkpointing()
	})
	files := map[string][]byte{}
	for _, path := range w.disk.Files() {
		if strings.HasPrefix(path, "topics/") {
			files[path] = w.disk.ReadFile(path)
		}
	}
	return files
}

// interrupt does one thing that must not show in the files.
func (r *replicaRun) interrupt(t *rapid.T) {
	w := r.w
	switch rapid.IntRange(0, 9).Draw(t, "act") {
	case 0: // entries of a leader that the majority does not follow
		w.until("room to append", w.s.CanAppend)
		w.s.Append(w.relayed(op.Number(r.commit), 1, 1))
		w.turn()
	case 1:
		w.crash(simdisk.CrashKind(rapid.IntRange(0, 1).Draw(t, "kind")))
		w.opts.SegmentMaxBytes = rapid.Int64Range(4096, 1<<16).Draw(t, "segment")
		w.opts.CarryBytes = rapid.SampledFrom([]int64{1, 16 << 10}).Draw(t, "carry")
		r.start()
	case 2:
		r.app.endTurn(true, 3)
	case 3, 4, 5:
		r.commit = rapid.IntRange(r.commit, max(r.commit, min(r.joined, int(w.flushed)))).Draw(t, "commit")
		r.apply()
	default:
		r.appendLog(rapid.IntRange(1, 5).Draw(t, "entries"))
	}
	for range rapid.IntRange(0, 30).Draw(t, "steps") {
		w.step()
		r.app.endTurn(false, 3)
		w.turn()
	}
}

// Goal: the files of partitions are a function of the log. Crashes, restarts,
// truncations, and when what was flushed, committed and written do not show in
// them. So replicas can compare and repair their files byte for byte.
//
// The size of segments changes with the epoch, also while records wait in a
// checkpoint. Each run has other options.
func TestFilesFollowLog(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		seed := rapid.Uint64().Draw(t, "seed")
		leader := newWorld(t, seed)
		leader.opts.CarryBytes = 1 // so that all records are in segments in the end
		leader.opts.SegmentMaxBytes = 8 << 10
		leader.startWithoutApp()
		leader.recover()
		leader.promise(100)
		var entries []op.Entry
		for n := range rapid.IntRange(1, 60).Draw(t, "entries") {
			b := leader.build(op.Epoch(2+n/8), bytes.Repeat([]byte{byte(n)}, rapid.SampledFrom([]int{0, 100, 3000}).Draw(t, "size")))
			leader.s.Append(b)
			leader.turn()
			leader.until("Flushed", leader.s.CanAppend)
			entries = append(entries, b.Entry(0))
		}
		run := func() *replicaRun {
			r := &replicaRun{w: newWorld(t, seed), log: entries}
			r.w.opts = leader.opts
			r.start()
			return r
		}
		want := run().finish()
		r := run()
		r.log = entries[:len(entries)-1] // the last one is for the last checkpoint
		for range rapid.IntRange(1, 40).Draw(t, "acts") {
			r.interrupt(t)
		}
		r.w.crash(simdisk.Kill)
		r.w.opts.CarryBytes, r.log = 1, entries
		r.start()
		got := r.finish()
		if names := slices.Sorted(maps.Keys(want)); !slices.Equal(names, slices.Sorted(maps.Keys(got))) {
			t.Fatalf("files %v, want %v", slices.Sorted(maps.Keys(got)), names)
		}
		for path, b := range want {
			if !bytes.Equal(got[path], b) {
				t.Fatalf("%s: %d bytes differ from %d", path, len(got[path]), len(b))
			}
		}
	})
}
