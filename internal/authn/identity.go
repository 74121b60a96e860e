package authn

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/mortarmq/mortarmq/node/access"
)

// recheckEvery is how often the token of an open request is checked.
const recheckEvery = time.Second

// Identity is an authenticated caller. The zero value never expires.
type Identity struct {
	Login *access.Login // nil if the broker has no users
	// Token is what the HTTP port sends to the leader for this caller: a static
	// token itself, or the delegate token for a JWT.
	Token string

	from    *Authenticator
	bearer  string
	expires time.Time
}

// WhileValid returns a context for a request that may stay open. If the token
// has an expiry, the context ends then, or when the token is revoked earlier.
func (id Identity) WhileValid(ctx context.Context) (_ context.Context, stop func()) {
	if id.expires.IsZero() {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	go func() { cancel(id.awaitLapse(ctx)) }()
	return ctx, func() { cancel(nil) }
}

// awaitLapse returns why the token is no longer valid, or nil when ctx ends.
func (id Identity) awaitLapse(ctx context.Context) error {
	// A reload may move the expiry of a static token, or remove it.
	for expires := id.expires; !expires.IsZero(); {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(min(recheckEvery, time.Until(expires))):
		}
		current, err := id.from.Authenticate(ctx, id.bearer)
		if err != nil {
			return err
		}
		if current.Login.Name != id.Login.Name {
			return &Error{Temporary: true, Message: "the token now belongs to another user: try again"}
		}
		expires = current.expires
	}
	<-ctx.Done()
	return nil
}

// Lapse returns why WhileValid has ended ctx, or nil if it has not.
func Lapse(ctx context.Context) *Error {
	err, _ := errors.AsType[*Error](context.Cause(ctx))
	return err
}

// These headers name the caller with a JWT, from the HTTP port to the leader's
// admin handler. They are percent-encoded, and need a delegate token.
const (
	SubjectHeader = "Mortarmq-Subject"
	issuerHeader  = "Mortarmq-Issuer"
	nameHeader    = "Mortarmq-Display-Name"
)

// SetCaller names a caller with a JWT in a header. login may be nil.
func SetCaller(h http.Header, login *access.Login) {
	if login != nil && login.Delegated {
		h.Set(SubjectHeader, url.PathEscape(login.Subject))
		h.Set(issuerHeader, url.PathEscape(login.Issuer))
		h.Set(nameHeader, url.PathEscape(login.DisplayName))
	}
}

// WithCaller returns the login of a rule with the caller that SetCaller named.
func WithCaller(login access.Login, h http.Header) *access.Login {
	read := func(name string) string {
		text, _ := url.PathUnescape(h.Get(name)) // SetCaller has escaped it
		return text
	}
	login.Subject, login.Issuer, login.DisplayName = read(SubjectHeader), read(issuerHeader), read(nameHeader)
	return &login
}
