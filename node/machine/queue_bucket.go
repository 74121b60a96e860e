package machine

import (
	"math/bits"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// usedNanosMax, 292 years, keeps a debt from overflowing.
const usedNanosMax = 2 * burstNanosMax

// bucket is a key's meter at one moment, read as a token bucket. The zero value
// pays for anything.
type bucket struct {
	rate
	used uint64 // ns until it is full again; what exceeds the capacity is a debt
}

// delay returns how long a start must wait for its cost, or 0. One that costs
// more than the burst waits until the bucket is full.
func (b *bucket) delay(cost uint32) op.LogMillis {
	needed := b.used + min(uint64(cost), b.burst)*b.interval
	if cost == 0 || needed <= b.capacity() {
		return 0
	}
	return op.LogMillis((needed - b.capacity() + nanosPerMilli - 1) / nanosPerMilli)
}

// wait is delay for a timer, which cannot reach the end of the largest debt.
func (b *bucket) wait(cost uint32) op.LogMillis {
	return min(b.delay(cost), op.LogMillis(wire.MaxLongDelayMillis))
}

func (b *bucket) take(cost uint32) {
	if b.limits() {
		b.used += min(scale(uint64(cost), b.interval, 1), usedNanosMax-b.used)
	}
}

func (b *bucket) refund(cost uint32) { b.used -= min(scale(uint64(cost), b.interval, 1), b.used) }

func (b *bucket) debt() uint64 { return b.used - min(b.used, b.capacity()) }

// balance returns the whole cost that a bucket with a rate holds. It is
// negative for a debt.
func (b *bucket) balance() int64 { return int64(b.burst) - int64((b.used+b.interval-1)/b.interval) }

// scale returns x * times / per, but at most usedNanosMax.
func scale(x, times, per uint64) uint64 {
	hi, lo := bits.Mul64(x, times)
	if hi >= per {
		return usedNanosMax
	}
	scaled, _ := bits.Div64(hi, lo, per)
	return min(scaled, usedNanosMax)
}
