package container

import "github.com/mortarmq/mortarmq/clock"

// TokenBucket limits a rate. It counts tokens in the time that they take to
// refill: at 100 a second, one costs 10 ms, and a bucket of 50 has a burst of
// 500 ms. So it needs no tick, and the rate may change between calls.
//
// The zero value is a full bucket.
type TokenBucket struct {
	fullAt clock.Instant
}

// Take takes cost out of a bucket that holds burst, if that much is left. It
// reports whether it did.
func (b *TokenBucket) Take(now clock.Instant, cost, burst clock.Duration) bool {
	if b.Used(now)+cost > burst {
		return false
	}
	b.Charge(now, cost)
	return true
}

// Charge takes cost out of the bucket, even if less is left.
func (b *TokenBucket) Charge(now clock.Instant, cost clock.Duration) {
	b.fullAt = max(b.fullAt, now).Add(cost)
}

// Used returns how long the bucket takes to be full again. It is empty while
// that is at least its burst.
func (b *TokenBucket) Used(now clock.Instant) clock.Duration {
	return max(b.fullAt, now).Sub(now)
}
