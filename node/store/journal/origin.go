package journal

// SetOrigin sets what the next writes have as format.JournalWrite.Origin.
func (j *Journal) SetOrigin(origin uint64) { j.origin = origin }

// Origin returns the current origin. After a start it is that of the last
// write.
func (j *Journal) Origin() uint64 { return j.origin }
