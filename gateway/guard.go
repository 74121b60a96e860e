package gateway

import (
	"crypto/sha256"
	"net/http"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/gateway/internal/sqs"
	"github.com/mortarmq/mortarmq/internal/rebinding"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/wire"
)

// authFailPause is how long a wrong token waits for its refusal (errors.md,
// 0006).
const authFailPause = wire.AuthFailDelayMillis * time.Millisecond

var sameOrigin = http.NewCrossOriginProtection()

// admit returns the token with which a request is served, or else answers it.
func (s *Server) admit(r *httpio.Request, a api) (token string, ok bool) {
	if f := s.checkBrowser(r); f != nil {
		a.Refuse(r, f)
		return "", false
	}
	if answerPreflight(r) {
		return "", false
	}
	return s.authenticate(r, a)
}

// checkBrowser refuses what a browser sends for a foreign page. It sets the
// headers of CORS for a page that may use the port.
func (s *Server) checkBrowser(r *httpio.Request) *service.Failure {
	if s.mayBeRebound(r.Request) {
		return service.Forbidden("the Host header names an unknown host: use an IP address, localhost or the host in listen_http, or give the broker tokens")
	}
	origin := r.Header.Get("Origin")
	if origin == "" && r.Header.Get("Sec-Fetch-Site") == "" {
		return nil
	}
	if origin != "" && (slices.Contains(s.options.Origins, origin) || slices.Contains(s.options.Origins, "*")) {
		h := r.W.Header()
		h.Set("Access-Control-Allow-Origin", origin)
		h.Set("Access-Control-Expose-Headers", "x-amzn-query-error, x-amzn-requestid, retry-after, mortarmq-lineage")
		h.Set("Vary", "Origin")
		return nil
	}

	// The check allows every GET, but one for events would use up a stream.
	asPost := *r.Request
	asPost.Method = http.MethodPost
	if sameOrigin.Check(&asPost) != nil {
		return service.Forbidden("web pages of another origin may not use this port: name the origin in http_allowed_origins")
	}
	return nil
}

// mayBeRebound is the check against DNS rebinding. A port with tokens or TLS
// needs none: a foreign page has no token, and the browser verifies the name.
func (s *Server) mayBeRebound(r *http.Request) bool {
	o := &s.options
	return o.Accepts == nil && o.TLS == nil && rebinding.Guard{Hosts: []string{o.Host}, Origins: o.Origins}.Refuses(r)
}

// answerPreflight answers the CORS preflight of an allowed origin, and reports
// whether r was one. A preflight has no token.
func answerPreflight(r *httpio.Request) bool {
	if r.Method != http.MethodOptions {
		return false
	}
	h := r.W.Header()
	if h.Get("Access-Control-Allow-Origin") == "" {
		return false
	}
	h.Set("Access-Control-Allow-Methods", "GET, POST, PUT, PATCH, DELETE")
	h.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers"))
	h.Set("Access-Control-Max-Age", "600")
	r.Action = "preflight"
	r.Status = http.StatusNoContent
	r.W.WriteHeader(r.Status)
	return true
}

// authenticate returns the token for the broker, or refuses the request.
// Without tokens that is the same for all callers, so that they share their
// clients.
func (s *Server) authenticate(r *httpio.Request, a api) (token string, ok bool) {
	if s.options.Accepts == nil {
		return "", true
	}
	if key, claimed := s.accessKeyOf(r, a); claimed {
		if !s.verify(r, key) {
			return "", false
		}
		return key.Token(), true
	}

	if token = a.Token(r.Request); s.options.Accepts(token) {
		return token, true
	}
	s.wrongTokens.Log(s.options.Log, "a wrong or missing token was refused", "port", "http", "remote", r.RemoteAddr)
	holdOff(r)
	f := &service.Failure{Status: http.StatusUnauthorized, Code: wire.CodeAuthFailed, Message: "the token is wrong"}
	if token == "" {
		f.Message = "this broker requires a token"
	}
	a.Refuse(r, f)
	return "", false
}

// verify checks the signature of a request, or refuses it. That waits for the
// body, and the id of a key is no secret. So only half of the port's requests
// may be here, and the others are left to callers who are known.
func (s *Server) verify(r *httpio.Request, key access.Key) bool {
	most := max(s.options.MaxConnections/2, 1)
	defer s.unverified.Add(-1)
	if s.unverified.Add(1) > int64(most) {
		r.W.Header().Set("Connection", "close") // as in holdOff
		sqs.Fail(r, service.Busy("%d signed requests are not verified yet: try again, or raise http_max_connections", most))
		return false
	}
	err := sqs.Verify(r, key, time.Now())
	if err != nil {
		s.wrongSignatures.Log(s.options.Log, "a signed request was refused", "port", "http", "remote", r.RemoteAddr, "error", err)
		holdOff(r)
		sqs.Fail(r, err)
	}
	return err == nil
}

// accessKeyOf returns the access key that a request of SQS names, if a user has
// it.
func (s *Server) accessKeyOf(r *httpio.Request, a api) (access.Key, bool) {
	if a != &s.sqs || s.options.Users == nil {
		return access.Key{}, false
	}
	return s.options.Users().Key(sqs.KeyID(r.Request))
}

// holdOff precedes the refusal of a caller who is not known.
func holdOff(r *httpio.Request) {
	service.Sleep(r.Context(), authFailPause)
	// A busy connection cannot be evicted, so such a caller must not be able to
	// keep it.
	r.W.Header().Set("Connection", "close")
}

// userOf returns the user of a token, or nil.
func (s *Server) userOf(token string) *access.User {
	if s.options.Users == nil {
		return nil
	}
	if login := s.options.Users().Find(sha256.Sum256([]byte(token))); login != nil {
		return login.User
	}
	return nil // the users were reloaded just now, and the broker refuses the token
}
