package node

import (
	"math/bits"

	"github.com/mortarmq/mortarmq/clock"
)

// The last minute is counted in latencySlices spans of latencySpan each. One of
// them is filling, so a quantile covers the last 55 to 60 s.
const (
	latencySlices = 12
	latencySpan   = 5 * clock.Second
	// latencySteps is how many buckets each doubling has: a bucket is at most a
	// sixteenth of its values wide.
	latencySteps   = 16
	latencyBuckets = latencySteps * 24 // up to 2^27 ms, a day and a half
)

// latencies holds how long messages took from their publish (the record's
// timestamp) to their first MSG, in milliseconds, over the last minute. Its
// size is fixed, and it counts integers in buckets of growing width: no floats.
//
// A run of messages that leaves in one PULL counts by its first and its last
// message, half of the run each. The latencies of those between lie between the
// two.
type latencies struct {
	slices  [latencySlices][latencyBuckets]uint32
	current int           // index of the slice that is filling
	until   clock.Instant // when the next slice begins
}

// rotate advances to the slice of now and empties the slices that it enters.
func (l *latencies) rotate(now clock.Instant) {
	for k := 0; now >= l.until; k++ {
		if k == latencySlices { // all are empty: the rest of the time needs no steps
			l.until = now.Add(latencySpan)
			return
		}
		l.current = (l.current + 1) % latencySlices
		clear(l.slices[l.current][:])
		l.until = l.until.Add(latencySpan)
	}
}

// latencyBucket returns the bucket of a value. Values below 16 have one each;
// above there are sixteen for each doubling.
func latencyBucket(ms uint64) int {
	if ms < latencySteps {
		return int(ms)
	}
	shift := bits.Len64(ms) - 5
	return min(latencySteps*(shift+1)+int(ms>>shift)-latencySteps, latencyBuckets-1)
}

// latencyBound returns the largest value of a bucket.
func latencyBound(b int) uint64 {
	if b < latencySteps {
		return uint64(b)
	}
	shift := b/latencySteps - 1
	return uint64(b%latencySteps+latencySteps+1)<<shift - 1
}

// observe counts one latency for as many messages as given.
func (l *latencies) observe(now clock.Instant, ms uint64, messages uint32) {
	if messages == 0 {
		return
	}
	l.rotate(now)
	l.slices[l.current][latencyBucket(ms)] += messages
}

// quantiles returns, for each permille, the value that so many of the
// observations do not exceed, and the number of observations.
func (l *latencies) quantiles(now clock.Instant, permille [3]uint64) (values [3]uint64, count uint64) {
	l.rotate(now)
	var sums [latencyBuckets]uint64
	for s := range l.slices {
		for b, v := range l.slices[s] {
			sums[b] += uint64(v)
			count += uint64(v)
		}
	}
	for i, q := range permille {
		rank, seen := (count*q+999)/1000, uint64(0)
		for b := range sums {
			if seen += sums[b]; seen >= max(rank, 1) {
				values[i] = latencyBound(b)
				break
			}
		}
	}
	return values, count
}
