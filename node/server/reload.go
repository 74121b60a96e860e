//go:build linux || darwin

package server

import (
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/config"
)

// reloadEvery is how often users and certificates are read without a signal.
const reloadEvery = 10 * time.Second

// reloadUntil calls reload on each signal and every reloadEvery.
func reloadUntil(stopped <-chan struct{}, hangUp <-chan os.Signal, reload func()) {
	for {
		select {
		case <-stopped:
			return
		case <-hangUp:
		case <-time.After(reloadEvery):
		}
		reload()
	}
}

// reloadFailures says of each watched part whether its last reload has failed.
// The keys never change.
type reloadFailures map[string]*atomic.Bool

func newReloadFailures(c *config.Config) reloadFailures {
	f := reloadFailures{}
	for _, w := range c.Watched {
		f[w.Name] = new(atomic.Bool)
	}
	return f
}

func (f reloadFailures) load() map[string]bool {
	failed := make(map[string]bool, len(f))
	for name, flag := range f {
		failed[name] = flag.Load()
	}
	return failed
}

// reload puts changed files into force, and logs that afterwards.
func reload(c *config.Config, setUsers func(*access.Users), failures reloadFailures, log *slog.Logger) {
	for _, w := range c.Watched {
		changed, err := w.Reread()
		failures[w.Name].Store(err != nil)
		switch {
		case err != nil:
			log.Error("not reloaded: the last good version stays in force", "what", w.Name, "error", err)
		case changed:
			if c.Users != nil {
				setUsers(c.Users())
			}
			log.Info("reloaded", "what", w.Name)
		}
	}
	logWarnings(c, log)
}

func logWarnings(c *config.Config, log *slog.Logger) {
	for _, text := range c.TakeWarnings(time.Now()) {
		log.Warn(text)
	}
}
