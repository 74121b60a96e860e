package msgtrans

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	stdnet "net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/net/quic"
)

// dialTargets returns three addresses: one without a listener, one that accepts
// connections and sends nothing, and one that sends a line of another protocol.
func dialTargets(t *testing.T) (unused, silent, other string) {
	t.Helper()
	unused = testkit.FreeAddr(t)
	quiet, err := stdnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = quiet.Close() })
	mail, err := stdnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mail.Close() })
	go func() {
		for {
			c, err := mail.Accept()
			if err != nil {
				return
			}
			_, _ = c.Write([]byte("220 mail.example\r\n"))
			_ = c.Close()
		}
	}()
	return unused, quiet.Addr().String(), mail.Addr().String()
}

// Goal: the kind of a dial error tells a missing server from one that refuses,
// one of another protocol and one that does not answer, on every transport on
// which these can be distinguished.
func TestDialErrorsHaveKinds(t *testing.T) {
	noLeaks(t)
	unused, silent, other := dialTargets(t)
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	for _, c := range []struct {
		addr string
		kind error
	}{
		{"tcp://" + unused, ErrUnreachable},
		{"tcps://" + unused, ErrUnreachable},
		{"ws://" + unused, ErrUnreachable},
		{"wss://" + unused, ErrUnreachable},
		{"tcp://127.0.0.1:99999", ErrInvalid},
		{"ws://127.0.0.1:99999", ErrInvalid},
		{"quic://127.0.0.1:99999", ErrInvalid},
		{"quic://" + unused, ErrTimeout},
		{"tcps://" + silent, ErrTimeout},
		{"ws://" + silent, ErrTimeout},
		{"tcps://" + other, ErrRemote},
		{"ws://" + other, ErrRemote},
		{"ws://" + web.Listener.Addr().String(), ErrRefused},
	} {
		o := Options{HandshakeTimeout: testTimeout}
		if c.kind == ErrTimeout {
			o.HandshakeTimeout = 300 * time.Millisecond // no answer will come
		}
		_, err := Dial(t.Context(), c.addr, ClientOptions{Options: o})
		var e *Error
		if !errors.Is(err, c.kind) || !errors.As(err, &e) || e.Op != "dial" || e.Kind != c.kind {
			t.Errorf("%s: %v, want %v", c.addr, err, c.kind)
		}
	}
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, tr := range transports {
		_, err := Dial(cancelled, string(tr)+"://"+silent, ClientOptions{})
		wantKind(t, err, context.Canceled)
	}
	// Errors that this machine's network may not cause.
	for _, cause := range []error{
		&stdnet.DNSError{Err: "no such host", Name: "nowhere.invalid", IsNotFound: true},
		&stdnet.OpError{Op: "dial", Err: syscall.EHOSTUNREACH},
		&stdnet.OpError{Op: "write", Err: syscall.ENETUNREACH}, // from QUIC
	} {
		wantKind(t, dialError(fmt.Errorf("quic: %w", cause)), ErrUnreachable)
	}
	wantKind(t, dialError(&stdnet.DNSError{Err: "i/o timeout", IsTimeout: true}), ErrTimeout)
}

// Goal: the kind is ErrUntrusted if the client does not trust the server,
// whatever is wrong with its certificate.
func TestUntrustedServer(t *testing.T) {
	noLeaks(t)
	expired, err := quic.SelfSigned([]string{"127.0.0.1"}, -time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	trusting := func(cert *x509.Certificate) *tls.Config {
		pool := x509.NewCertPool()
		pool.AddCert(cert)
		return &tls.Config{RootCAs: pool}
	}
	good, _ := certificates()
	elsewhere := trusting(good.Certificates[0].Leaf)
	elsewhere.ServerName = "elsewhere.example"
	for name, c := range map[string]struct {
		server tls.Certificate
		client *tls.Config
	}{
		"unknown":      {good.Certificates[0], &tls.Config{RootCAs: x509.NewCertPool()}},
		"another host": {good.Certificates[0], elsewhere},
		"expired":      {expired, trusting(expired.Leaf)},
	} {
		for _, tr := range []Transport{TCPS, WSS, QUIC} {
			s, err := Listen(ServerOptions{Options: Options{TLS: &tls.Config{Certificates: []tls.Certificate{c.server}}}}, listenAddr(tr))
			if err != nil {
				t.Fatal(err)
			}
			_, err = Dial(t.Context(), s.Addrs()[0], ClientOptions{Options: Options{TLS: c.client}, Reconnect: Backoff{First: time.Hour}})
			if !errors.Is(err, ErrUntrusted) || strings.Count(err.Error(), prefix) != 1 {
				t.Errorf("%s, %s: %v", tr, name, err)
			}
			_ = s.Close()
		}
	}
}

// Goal: a client that the server does not trust gets ErrUntrusted when it first
// reads. TLS 1.3 completes the client's handshake before that.
func TestUntrustedClient(t *testing.T) {
	for _, tr := range []Transport{TCPS, QUIC} {
		t.Run(string(tr), func(t *testing.T) {
			noLeaks(t)
			server, client := certificates()
			strict := server.Clone()
			strict.ClientAuth, strict.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
			s, err := Listen(ServerOptions{Options: Options{TLS: strict}}, listenAddr(tr))
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			ended := make(chan error, 1)
			c, err := Dial(t.Context(), s.Addrs()[0], ClientOptions{Options: Options{TLS: client, OnEvent: func(e Event) {
				if e.Kind == EventClosed {
					ended <- e.Err
				}
			}}, Reconnect: Backoff{Disabled: true}})
			if err == nil {
				err = wait(t, ended, "the end")
				_ = c.Close()
			}
			wantKind(t, err, ErrUntrusted)
		})
	}
}
