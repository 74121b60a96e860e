package backup

import (
	"context"
	"time"
)

const (
	// RateMin is the lowest rate, in bytes per second.
	RateMin = 64 << 10
	// One read has the bytes of an eighth of a second, up to readBytesMax.
	readsPerSecond = 8
	readBytesMax   = 2 << 20
	// renewAfter is well below the 30 s after which the broker gives up.
	renewAfter = 5 * time.Second
)

// remote reads from the broker at a bounded rate.
type remote struct {
	ctx    context.Context
	broker Broker
	rate   int64 // bytes per second; 0: any
	buf    []byte
	lastAt time.Time     // when the last read began
	pause  time.Duration // from then until the next one
}

func newRemote(ctx context.Context, broker Broker, rate int64) *remote {
	size := int64(readBytesMax)
	if rate > 0 {
		size = min(size, rate/readsPerSecond)
	}
	return &remote{ctx: ctx, broker: broker, rate: rate, buf: make([]byte, size)}
}

// read reads at most n bytes into buf. Idle time does not allow a later burst.
func (r *remote) read(path string, offset int64, n int) ([]byte, int64, error) {
	time.Sleep(r.pause - time.Since(r.lastAt))
	if err := r.ctx.Err(); err != nil {
		return nil, 0, err
	}
	r.lastAt = time.Now()
	n, size, err := r.broker.Read(r.ctx, path, offset, r.buf[:n])
	if r.rate > 0 {
		r.pause = time.Duration(n) * time.Second / time.Duration(r.rate)
	}
	return r.buf[:n], size, err
}

// renew keeps the backup alive at the broker while only local files are read.
func (r *remote) renew(path string) error {
	if time.Since(r.lastAt) < renewAfter {
		return r.ctx.Err()
	}
	_, _, err := r.read(path, 0, 1)
	return err
}
