package gateway

import (
	stdnet "net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/wire"
)

// authFailPause is how long a wrong token waits for its refusal (errors.md,
// 0006).
const authFailPause = wire.AuthFailDelayMillis * time.Millisecond

var sameOrigin = http.NewCrossOriginProtection()

func forbidden(text string) *service.Failure {
	return &service.Failure{Status: http.StatusForbidden, Code: wire.CodeNotPermitted, Message: text}
}

// checkBrowser refuses what a browser sends for a foreign page. It sets the
// headers of CORS for a page that may use the port.
func (s *Server) checkBrowser(r *httpio.Request) *service.Failure {
	if s.mayBeRebound(r.Request) {
		return forbidden("the Host header names an unknown host: use an IP address, localhost or the host in listen_http, or give the broker tokens")
	}
	origin := r.Header.Get("Origin")
	if origin == "" && r.Header.Get("Sec-Fetch-Site") == "" {
		return nil
	}
	if origin != "" && (slices.Contains(s.options.Origins, origin) || slices.Contains(s.options.Origins, "*")) {
		h := r.W.Header()
		h.Set("Access-Control-Allow-Origin", origin)
		h.Set("Access-Control-Expose-Headers", "x-amzn-query-error, x-amzn-requestid, retry-after")
		h.Set("Vary", "Origin")
		return nil
	}

	// The check lets every GET pass, but one for events would take a place.
	asPost := *r.Request
	asPost.Method = http.MethodPost
	if sameOrigin.Check(&asPost) != nil {
		return forbidden("web pages of another origin may not use this port: name the origin in http_allowed_origins")
	}
	return nil
}

// mayBeRebound is against DNS rebinding: a foreign page whose name was made to
// lead to 127.0.0.1 has the port's own origin. It has no token, and with TLS
// the browser checks the name. Over other interfaces than loopback the broker
// does not know its names.
func (s *Server) mayBeRebound(r *http.Request) bool {
	if s.options.Accepts != nil || s.options.TLS != nil {
		return false
	}
	name, _, err := stdnet.SplitHostPort(r.Host)
	if err != nil {
		name = strings.Trim(r.Host, "[]")
	}
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	switch {
	case name == "127.0.0.1", name == "", name == "localhost", strings.HasSuffix(name, ".localhost"):
		return false
	case strings.EqualFold(name, s.options.Host), stdnet.ParseIP(name) != nil:
		return false
	}
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*stdnet.TCPAddr)
	return local == nil || local.IP.IsLoopback()
}

// answerPreflight answers a browser that asks before a request of a page that
// may use the port. Such a question has no token.
func answerPreflight(r *httpio.Request) bool {
	if r.Method != http.MethodOptions {
		return false
	}
	h := r.W.Header()
	if h.Get("Access-Control-Allow-Origin") == "" {
		return false
	}
	h.Set("Access-Control-Allow-Methods", "GET, POST, PUT, DELETE")
	h.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers"))
	h.Set("Access-Control-Max-Age", "600")
	r.Action = "preflight"
	r.Status = http.StatusNoContent
	r.W.WriteHeader(r.Status)
	return true
}

// checkToken returns the token for the broker. Without tokens that is the same
// for all callers, so that they share their clients.
func (s *Server) checkToken(r *httpio.Request, a api) (string, *service.Failure) {
	if s.options.Accepts == nil {
		return "", nil
	}
	token := a.Token(r.Request)
	if s.options.Accepts(token) {
		return token, nil
	}
	s.wrongTokens.Log(s.options.Log, "a wrong or missing token was refused", "port", "http", "remote", r.RemoteAddr)
	service.Sleep(r.Context(), authFailPause)

	f := &service.Failure{Status: http.StatusUnauthorized, Code: wire.CodeAuthFailed, Message: "the token is wrong"}
	if token == "" {
		f.Message = "this broker requires a token"
	}
	// Or a stranger could keep the connection busy, and so its place.
	r.W.Header().Set("Connection", "close")
	return "", f
}
