//go:build linux || darwin

package server

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/access/authn"
	"github.com/mortarmq/mortarmq/node/config"
)

// Goal: files are read every 10 s without a signal. The time is virtual.
func TestReloadWithoutSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped, reloads := make(chan struct{}), 0
		time.AfterFunc(31*time.Second, func() { close(stopped) })
		if reloadUntil(stopped, nil, func(bool) { reloads++ }, func() {}); reloads != 3 {
			t.Fatalf("%d reloads", reloads)
		}
	})
}

// Goal: a program may set Config.Users itself, without a file or issuers. The
// node gets each version once.
func TestUsersWithoutFile(t *testing.T) {
	users, _ := access.New(nil)
	c, updates := &config.Config{Users: func() *access.Users { return users }}, 0
	r := reloader{config: c, auth: authn.New(c.Users, nil), setUsers: func(*access.Users) { updates++ }, log: slog.Default()}
	for range 2 {
		r.reload(true)
		r.updateUsers()
	}
	if updates != 1 {
		t.Errorf("%d updates", updates)
	}
}
