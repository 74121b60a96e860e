//go:build linux || darwin

package server

import (
	"log/slog"
	"os"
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

// reload puts changed files into force, and logs that afterwards.
func reload(c *config.Config, setUsers func(*access.Users), log *slog.Logger) {
	for _, w := range c.Watched {
		switch changed, err := w.Reread(); {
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
