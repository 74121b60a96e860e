package service

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/audit"
	"github.com/mortarmq/mortarmq/internal/authn"
	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/internal/multireceive"
	"github.com/mortarmq/mortarmq/node/access"
)

// Caller is the sender of a request. The port has checked its token.
type Caller struct {
	*Service
	Token  string
	User   *access.User // nil if the broker has no users
	Addr   string       // for the audit log
	Stream bool         // the request is a stream of events

	Identity authn.Identity // ends long requests when the token expires

	RefuseAtQuota bool // a publish that lacks room is refused at once
}

// May reports whether the caller may have a right on a topic. It lets the port
// refuse a request before it reads the body. The broker has the last word.
func (c Caller) May(right access.Rights, topic string) bool {
	return c.User == nil || c.User.May(right, topic) || right == access.Create && c.User.OperatesAll()
}

// MaySomewhere is May for a request whose topic is not known yet.
func (c Caller) MaySomewhere(right access.Rights) bool {
	return c.User == nil || slices.ContainsFunc(c.User.Rules, func(r access.Rule) bool { return r.Rights&right != 0 })
}

// from names the caller in the audit log.
func (c Caller) from() string { return c.Addr + " over HTTP" }

// audit logs a change for which the leader has no line with its caller.
func (c Caller) audit(action, result string) { c.options.Audit.Write(c.record(action, result)) }

// auditPublish records a publish that has signalled or cancelled a job, or may
// have. err is its outcome.
func (c Caller) auditPublish(topic string, m *client.Message, err error) {
	action := joboption.Identity{IfRunning: string(m.IfRunning), Signal: m.Signal}.AuditAction(topic, m.Name)
	if action == "" || err != nil && !errors.Is(err, client.ErrOutcomeUnknown) {
		return
	}
	r := c.record(action, "OK")
	r.Signal = m.Signal
	if err != nil {
		r.Result = FailureOf(err).Code.String()
	}
	c.options.Audit.Write(r)
}

// AuditRequest records a request if it reads payloads. That precedes the read,
// because a stream may stay open for days.
func (c Caller) AuditRequest(r *http.Request, e *endpoint.Endpoint, topic string, query url.Values) {
	switch {
	case !c.options.Audit.Covers(e.AuditOf(query), c.User):
	case c.May(e.Permit.Rights, topic):
		c.auditRead(r.Method+" "+r.URL.RequestURI(), true)
	default:
		// Without the URI, repeats share a record, and cannot fill the disk.
		c.auditRead(e.Action, false)
	}
}

func (c Caller) auditReceive(ctx context.Context, topic string) {
	if !c.options.Audit.CoversWork(c.User) {
		return
	}
	call, ok := ctx.Value(multireceive.CallKey{}).(*multireceive.Call)
	if !ok {
		c.auditConsume(topic)
		return
	}
	for _, e := range call.Entries {
		c.auditConsume(string(e.Topic))
	}
}

func (c Caller) auditConsume(topic string) {
	if c.May(access.Consume, topic) {
		c.auditRead("consume topic "+topic, true)
	}
}

func (c Caller) auditRead(action string, isPermitted bool) {
	result := audit.Permitted
	if !isPermitted {
		result = http.StatusText(http.StatusForbidden)
	}
	c.options.Audit.WriteRead(c.record(action, result))
}

func (c Caller) record(action, result string) audit.Record {
	r := audit.By(c.Identity.Login, c.from())
	r.Action, r.Result = action, result
	return r
}
