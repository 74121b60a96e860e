package offsite

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/format"
)

const (
	readBytesMax   = 2 << 20
	readsPerSecond = 8
	// renewEvery is well below the 30 s after which a broker ends a backup.
	renewEvery = 5 * time.Second
)

func isSegment(path string) bool { return strings.HasPrefix(path, format.TopicsDir+"/") }

// source reads and checks the files of a checkpoint, at a bounded rate.
type source struct {
	owner string // for errors
	rate  int64  // bytes per second, or 0 for any
	buf   []byte

	mu     sync.Mutex
	broker backup.Broker
}

func newSource(broker backup.Broker, owner string, rate int64) *source {
	size := int64(readBytesMax)
	if rate > 0 {
		size = min(size, rate/readsPerSecond)
	}
	return &source{broker: broker, owner: owner, rate: rate, buf: make([]byte, size)}
}

// read returns the part of into that it has filled, and the file's size.
func (s *source) read(ctx context.Context, path string, offset int64, into []byte) ([]byte, int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	began := time.Now()
	n, size, err := s.broker.Read(ctx, path, offset, into)
	if s.rate > 0 {
		time.Sleep(time.Duration(n)*time.Second/time.Duration(s.rate) - time.Since(began))
	}
	return into[:n], size, err
}

// feed checks the rest of f, and lends it to take piece by piece.
func (s *source) feed(ctx context.Context, f *catchup.File, take func([]byte)) error {
	for at, done := f.Checked(), false; !done; {
		data, size, err := s.read(ctx, f.Path(), at, s.buf)
		if err != nil {
			return err
		}
		done, err = f.Feed(data, size)
		if err != nil {
			return fmt.Errorf("the %s's file %s is damaged at offset %d: %w", s.owner, f.Path(), f.Checked(), err)
		}
		if done {
			data = data[:f.Checked()-at]
		}
		take(data)
		at += int64(len(data))
	}
	return nil
}

// keepPinned reads a byte now and then, so that the broker keeps its files
// while the store is slow. It returns what stops that.
func (s *source) keepPinned(ctx context.Context, offer *format.Superblock) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(renewEvery):
				// The next real read reports a failure.
				_, _, _ = s.read(ctx, format.LogCheckpointName(offer.CheckpointOp), 0, make([]byte, 1))
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
