package store

import "github.com/mortarmq/mortarmq/clock"

// The nodes of a cluster write the same journal. Left alone, they would take
// their checkpoints and fill their new files at the same moment, and both
// followers would be slow at once. So each node is offset by a third of the
// cycle.

// staggerMax is the highest Options.Stagger.
const staggerMax = 3

// headStart returns how much earlier than the first node this one acts, in a
// cycle of some length.
func (o *Options) headStart(cycle int64) int64 {
	return cycle / staggerMax * int64(max(0, o.Stagger-1))
}

// grownBy reports whether the journal's growth makes a checkpoint due, with one
// checkpoint for every so many bytes.
func (k *checkpointer) grownBy(bytes int64) bool {
	o := &k.store.options
	before, now := int64(k.journalTaken), int64(k.store.journal.Taken())
	if o.Stagger == 0 {
		return now-before >= bytes
	}
	// Checkpoints are due at fixed marks of the journal. Counting from the last
	// checkpoint would align the nodes again after each quiet period. A mark
	// that closely follows a checkpoint is skipped.
	bytes = max(bytes, 1)
	shift := o.headStart(bytes)
	return (now+shift)/bytes > (before+bytes/4+shift)/bytes
}

// checkpointAge returns CheckpointEvery, shortened by up to an eighth. All
// nodes count it from the same append.
func (o *Options) checkpointAge() clock.Duration {
	return o.CheckpointEvery - clock.Duration(o.headStart(int64(o.CheckpointEvery)*3/16))
}

// fileHeadStart returns the journal's head start. It takes the space of one
// more file, so a disk that is small or nearly full has none.
func (f *freeSpace) fileHeadStart() int64 {
	o := &f.store.options
	if f.journalCap() < 8*o.JournalFileBytes || f.tight() {
		return 0
	}
	return o.headStart(o.JournalFileBytes)
}
