package admin

import (
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// lastBackup is when a backup from this node was last complete. Only the
// program that makes a backup knows that, so it reports it.
type lastBackup struct {
	path    string // of the file that keeps the time over a restart, or ""
	unix    atomic.Int64
	writing sync.Mutex // a scrape does not take it, so it waits for no disk
}

// loadLastBackup reads the time. If it cannot, the backup counts as missing:
// an alert too many is better than one too few.
func loadLastBackup(path string) *lastBackup {
	l := &lastBackup{path: path}
	if path == "" {
		return l
	}
	text, _ := os.ReadFile(path)
	if at, err := time.Parse(time.RFC3339, strings.TrimSpace(string(text))); err == nil {
		l.unix.Store(at.Unix())
	}
	return l
}

// set changes the time, even if it fails to write the file.
func (l *lastBackup) set(at time.Time) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.unix.Store(at.Unix())
	if l.path == "" {
		return nil
	}
	return os.WriteFile(l.path, []byte(at.UTC().Format(time.RFC3339)+"\n"), 0o640)
}

func (h *handler) backupCompleted(w http.ResponseWriter, _ *http.Request) {
	if err := h.lastBackup.set(time.Now()); err != nil && h.options.Log != nil {
		h.options.Log.Warn("the time of the last backup will be forgotten at the next start", "error", err)
	}
	reply(w, http.StatusOK, struct{}{})
}
