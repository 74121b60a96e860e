package journal

// SetOrigin sets what the next writes have as format.JournalWrite.Origin.
func (j *Journal) SetOrigin(origin uint64) { j.origin = origin }

// Origin returns that. After a start it is what the last write had.
func (j *Journal) Origin() uint64 { return j.origin }
