package joboption

// This file has what the options mean to a shared group.

import (
	"strconv"

	"github.com/mortarmq/mortarmq/wire"
)

// Retries is a job's Attempts, Backoff and BackoffMax in one word, as ops and
// checkpoints have them. Each is its value plus 1, or 0 if the job lacks it.
//
//	bits      option
//	54 to 63  attempts
//	27 to 53  backoff
//	 0 to 26  backoff_max
type Retries uint64

const retriesBits = 27

// RetriesIn returns the Retries in headers that have passed Check.
func RetriesIn(h wire.Headers) (r Retries) {
	if !h.HasOptions() {
		return 0
	}
	for _, o := range [...]*Option{Attempts, Backoff, BackoffMax} {
		r <<= retriesBits
		if n, ok := o.NumberIn(h); ok {
			r |= Retries(n + 1)
		}
	}
	return r
}

// field returns a value, counted from the lowest bits, or else otherwise.
func (r Retries) field(i int, otherwise uint64) uint64 {
	if n := uint64(r) >> (i * retriesBits) % (1 << retriesBits); n > 0 {
		return n - 1
	}
	return otherwise
}

// Attempts returns the job's attempts, given those of its group.
func (r Retries) Attempts(ofGroup uint64) uint64 { return r.field(2, ofGroup) }

// Backoff returns the job's first and longest backoff in ms, given those of its
// group. The group's limit does not shorten a job's own first backoff.
func (r Retries) Backoff(groupBase, groupLimit uint64) (base, limit uint64) {
	return r.field(1, groupBase), r.field(0, max(groupLimit, r.field(1, 0)))
}

// String returns " name=value" for each option that is set.
func (r Retries) String() (text string) {
	const unset = 1 << retriesBits
	for i, name := range [...]string{"attempts", "backoff_ms", "backoff_max_ms"} {
		if n := r.field(2-i, unset); n != unset {
			text += " " + name + "=" + strconv.FormatUint(n, 10)
		}
	}
	return text
}

// due is the end of a job's delay, in Unix ms. A record has no other trace of
// its delay, and memory forgets due times that have passed. Only the broker
// writes it, so it is not in All.
var due = &Option{Tag: 31, Type: Number}

// AppendDue appends the due time to the headers of a delayed job with Expires.
func AppendDue(h wire.Headers, unixMillis uint64) wire.Headers {
	return wire.AppendHeader(h, string(rune(due.Tag)), strconv.FormatUint(unixMillis, 10))
}

// LatestStart returns until when a job may have its first start, if it expires.
// stored is the time of its record, which a redrive renews. Both are Unix ms.
func LatestStart(h wire.Headers, stored uint64) (latest uint64, expires bool) {
	span, ok := Expires.NumberIn(h)
	if !ok {
		return 0, false
	}
	dueAt, _ := due.NumberIn(h)
	return max(stored, dueAt) + span, true
}

// ExpiresIn returns how many ms after wall a job is too late for its first
// start. It returns 0 if that time does not lie ahead.
func ExpiresIn(headers []byte, timestamp, wall uint64) uint64 {
	if latest, expires := LatestStart(headers, timestamp); expires && wall <= latest {
		return latest - wall + 1
	}
	return 0
}
