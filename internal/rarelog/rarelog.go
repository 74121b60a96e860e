// Package rarelog logs what strangers can cause, such as a wrong token, without
// letting them fill the log.
package rarelog

import (
	"log/slog"
	"sync"
	"time"
)

// every is the shortest pause between two lines of a Warning.
const every = 10 * time.Second

// Warning is one kind of line. The zero value works, on any goroutine.
type Warning struct {
	mu       sync.Mutex
	loggedAt time.Time
	skipped  int
}

// Log logs a warning, unless it has just logged one. The next line counts those
// that were left out.
func (w *Warning) Log(log *slog.Logger, text string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.loggedAt) < every {
		w.skipped++
		return
	}
	if w.skipped > 0 {
		args = append(args, "skipped_before", w.skipped)
	}
	w.loggedAt, w.skipped = time.Now(), 0
	log.Warn(text, args...)
}
