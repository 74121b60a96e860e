//go:build linux || darwin

package driver

import (
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// logAudit logs each change, but only some wrong tokens: anybody can send one.
func (l *loop) logAudit(a session.Audit) {
	if a.Result == wire.CodeAuthFailed {
		l.wrongTokens.Log(l.log, "a wrong or missing token was refused", "port", "client", "remote", a.From)
		return
	}
	l.log.Info("audit", "user", a.User, "from", a.From, "action", a.Action, "result", a.Result.String())
}
