//go:build linux || darwin || windows

package server

import (
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/access/authn"
	"github.com/mortarmq/mortarmq/node/config"
)

const (
	// reloadEvery is how often the watched files are reread, even without a
	// signal.
	reloadEvery = 10 * time.Second
	// expireEvery is how long the client port may accept an expired token.
	expireEvery = time.Second
)

// reloadUntil calls reload on each signal and every reloadEvery, and expire
// every expireEvery.
func reloadUntil(stopped <-chan struct{}, hangUp <-chan os.Signal, reload func(signalled bool), expire func()) {
	reloads, expiries := time.Tick(reloadEvery), time.Tick(expireEvery)
	for {
		select {
		case <-stopped:
			return
		case <-hangUp:
			reload(true)
		case <-reloads:
			reload(false)
		case <-expiries:
			expire()
		}
	}
}

// reloadFailures records, for each name in Config.Watched, whether its last
// reload failed. The map's keys never change, so it needs no lock.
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

// reloader keeps users, issuers' keys and certificates up to date.
type reloader struct {
	config   *config.Config
	auth     *authn.Authenticator // nil without users
	setUsers func(*access.Users)
	failures reloadFailures
	log      *slog.Logger
	// storesSecret is set while a single node has yet to store the secret from
	// which it derives its internal tokens for JWT callers.
	storesSecret bool

	users *access.Users // the users that were last passed to the node
}

// reload rereads the watched files and applies the changed ones. It logs a
// reload only after it has taken effect.
func (r *reloader) reload(signalled bool) {
	var reloaded []string
	for _, w := range r.config.Watched {
		changed, err := w.Reread()
		r.failures[w.Name].Store(err != nil)
		switch {
		case err != nil:
			r.log.Error("not reloaded: the last good version stays in force", "what", w.Name, "error", err)
		case changed:
			r.updateUsers()
			reloaded = append(reloaded, w.Name)
		}
	}
	r.storeSecret()
	refreshIssuers(r.config, r.auth, signalled)
	for _, name := range reloaded {
		r.log.Info("reloaded", "what", name)
	}
	logWarnings(r.config, r.log)
}

// storeSecret writes a single node's OIDC secret to the data directory, so that
// signed URLs created with a JWT survive a restart. It writes no file if the
// broker accepts no JWTs.
func (r *reloader) storeSecret() {
	if !r.storesSecret || r.config.OIDC == nil || len(r.config.OIDC().Rules) == 0 {
		return
	}
	if err := authn.StoreSecret(r.config.DataDir, r.config.OIDC().Secret); err != nil {
		r.log.Warn("signed URLs that are created with a JWT will end at the next restart", "error", err)
		return
	}
	r.storesSecret = false
}

// updateUsers passes the current users to the node if they have changed. They
// change with their file, and also when a token expires, so the node needs no
// clock for expiry.
func (r *reloader) updateUsers() {
	if r.config.Users == nil {
		return
	}
	if users := r.config.Users(); users != r.users {
		r.users = users
		r.setUsers(users)
	}
}

// refreshIssuers refreshes the keys of the OIDC issuers. It does nothing
// without a users file.
func refreshIssuers(c *config.Config, auth *authn.Authenticator, force bool) {
	if auth != nil && c.OIDC != nil {
		auth.Refresh(c.OIDC(), force)
	}
}

func logWarnings(c *config.Config, log *slog.Logger) {
	for _, text := range c.TakeWarnings(time.Now()) {
		log.Warn(text)
	}
}
