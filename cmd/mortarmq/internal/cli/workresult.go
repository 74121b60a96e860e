package cli

import (
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/client"
)

// resultBuffer keeps as much of a command's output as a result may have, and
// counts the rest. A process in the background may write after the command has
// ended.
type resultBuffer struct {
	mu   sync.Mutex
	kept []byte
	size int
}

func (b *resultBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.size += len(p)
	b.kept = append(b.kept, p[:min(len(p), client.MaxJobResult-len(b.kept))]...)
	return len(p), nil
}

// take returns the output so far, and how many bytes that has had.
func (b *resultBuffer) take() ([]byte, int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clip(b.kept), b.size
}
