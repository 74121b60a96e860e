package task

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// logPartMax leaves room for the line between the two parts.
	logPartMax = wire.MaxJobLog/2 - 32
	// logPause spares a job that logs much a copy of its log for each line.
	logPause = time.Second
)

// logBuffer is the log of one run. It is nil if the queue keeps no history.
type logBuffer struct {
	delivery *client.Delivery

	mu         sync.Mutex
	head, tail []byte
	omitted    int         // bytes between the two
	unsent     *time.Timer // nil if the worker has all lines
}

func (b *logBuffer) add(line string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	fits := min(len(line), logPartMax-len(b.head))
	b.head = append(b.head, line[:fits]...)
	b.tail = append(b.tail, line[fits:]...)
	if excess := len(b.tail) - logPartMax; excess > 0 {
		b.tail = b.tail[excess:]
		b.omitted += excess
	}
	if b.unsent == nil {
		b.unsent = time.AfterFunc(logPause, func() { b.flush() })
	}
}

// flush returns the log. It also hands it to the worker, for the job's renewals
// and its ack or nack.
func (b *logBuffer) flush() string {
	if b == nil {
		return ""
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	gap := ""
	if b.omitted > 0 {
		gap = fmt.Sprintf("\n[... %d bytes left out ...]\n", b.omitted)
	}
	text := strings.ToValidUTF8(string(b.head)+gap+string(b.tail), "?")
	if b.unsent != nil {
		b.unsent.Stop()
		b.unsent = nil
		unexported.Of(b.delivery).SetLog(text)
	}
	return text
}
