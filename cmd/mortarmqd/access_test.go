//go:build linux || darwin

package main

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
)

// guarded is a single node with TLS and the users root and app.
type guarded struct {
	*process
	files *testCluster // for its directory
}

func (g *guarded) check(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatalf("%v\n%s", err, g.laterLog.String())
	}
}

func startGuarded(t *testing.T, files *testCluster, args ...string) (*guarded, []byte) {
	g := &guarded{files: files}
	flags, cert := files.certificate("broker", "127.0.0.1")
	g.process = start(t, append(args, "--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0", "--storage-reserve", "0%",
		"--tls-cert-file", flags[1], "--tls-key-file", flags[3], "--users-file", g.writeUsers("old"))...)
	g.awaitLog(`"ready"`, 1)
	return g, cert
}

func (g *guarded) writeUsers(appTokens ...string) string {
	var digests []string
	for _, token := range appTokens {
		digests = append(digests, fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(token))))
	}
	return g.files.write("users.json", fmt.Appendf(nil, `{"users": [{"name": "app", "digests": [%s], "publish": ["t"]},
		{"name": "root", "digests": ["%x"], "publish": [">"], "create": [">"], "operate": [">"]}]}`, strings.Join(digests, ","), sha256.Sum256([]byte("root"))))
}

// awaitLog waits until the log matches a pattern n times.
func (g *guarded) awaitLog(pattern string, n int) {
	g.t.Helper()
	re := regexp.MustCompile(pattern)
	for end := time.Now().Add(time.Minute); len(re.FindAllString(g.laterLog.String(), n)) < n; time.Sleep(2 * time.Millisecond) {
		if time.Now().After(end) {
			g.check(fmt.Errorf("the log lacks %s", pattern))
		}
	}
}

func (g *guarded) hangUp(pattern string, n int) {
	g.t.Helper()
	g.check(g.cmd.Process.Signal(syscall.SIGHUP))
	g.awaitLog(pattern, n)
}

// dial makes one attempt to connect. lost counts the connections that end.
func (g *guarded) dial(token string, config *tls.Config, lost *atomic.Int32) (*client.Client, error) {
	ctx, cancel := context.WithCancel(g.t.Context())
	defer cancel()
	c, err := client.Dial(ctx, client.Options{
		Addrs: []string{g.client}, Token: token, TLS: config, DialTimeout: time.Minute, ConnectTimeout: time.Minute, BackoffBase: time.Second,
		OnConnection: func(_ string, err error) {
			if err != nil {
				lost.Add(1)
				cancel()
			}
		},
	})
	if err == nil {
		g.t.Cleanup(func() { c.Close() })
	}
	return c, err
}

// publisher connects and returns a function that publishes a message.
func (g *guarded) publisher(token string, config *tls.Config, lost *atomic.Int32) func() error {
	g.t.Helper()
	c, err := g.dial(token, config, lost)
	g.check(err)
	p, err := c.Producer(g.t.Context(), "t", client.ProducerOptions{})
	g.check(err)
	return func() error {
		_, err := p.Publish(g.t.Context(), client.Message{Value: make([]byte, 100<<10)})
		return err
	}
}

func (g *guarded) adminAs(token string, config *tls.Config) *admin.Client {
	a, err := admin.New(admin.Options{Addrs: []string{g.admin}, Token: token, TLS: config})
	g.check(err)
	return a
}

func trusting(cert []byte) *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(cert)
	return config
}

// Goal: a certificate and a token are replaced while the broker runs. Only the
// connection of the old token ends. Broken files change nothing.
func TestRotation(t *testing.T) {
	t.Parallel()
	g, first := startGuarded(t, &testCluster{t: t, dir: t.TempDir()})
	var lost, expected atomic.Int32
	other := g.publisher("root", trusting(first), &lost) // it could not connect again
	_, second := g.files.certificate("broker", "127.0.0.1")
	g.hangUp(`"reloaded","what":"TLS of`, 2)
	g.check(other())
	if _, err := g.dial("root", trusting(first), &expected); !errors.As(err, new(*tls.CertificateVerificationError)) {
		t.Fatalf("trusting the old certificate: %v", err)
	}
	config := trusting(second)
	old := g.publisher("old", config, &expected)
	g.writeUsers("old", "new")
	g.hangUp(`"reloaded","what":"users`, 1)
	renewed := g.publisher("new", config, &lost)
	g.check(errors.Join(other(), old(), renewed()))
	g.writeUsers("new")
	g.hangUp(`"reloaded","what":"users`, 2)
	_, err := g.adminAs("old", config).Topics(t.Context())
	if refused := old(); !errors.Is(refused, client.ErrUnauthorized) || !errors.Is(err, client.ErrUnauthorized) {
		t.Fatalf("with the old token: %v, and %v", refused, err)
	}

	g.files.write("users.json", []byte(`{"users": [`))
	g.files.write("broker.crt", first) // without its key
	g.hangUp(`"not reloaded`, 3)
	g.check(errors.Join(other(), renewed(), g.publisher("new", config, &lost)()))
	if _, err := g.adminAs("new", config).TransferLeader(t.Context(), 0); !errors.Is(err, client.ErrNotPermitted) {
		t.Fatal(err)
	}
	g.awaitLog(`"audit","user":"root","from":"127.0.0.1:\d+","action":"create topic t","result":"OK"`, 1)
	g.awaitLog(`"audit","user":"app","from":"127.0.0.1:\d+","action":"POST /v1/leader/transfer","result":"Forbidden"`, 1)
	if lost.Load() != 0 || g.term() != 0 {
		t.Fatalf("%d connections were lost: %s", lost.Load(), g.laterLog.String())
	}
}

// Goal: both ports take TLS 1.2 and 1.3 and nothing else, and ask for client
// certificates as each is configured.
func TestClientCertificates(t *testing.T) {
	t.Parallel()
	files := &testCluster{t: t, dir: t.TempDir()}
	known, _ := files.certificate("known", "127.0.0.1")
	foreign, _ := files.certificate("foreign", "127.0.0.1")
	for _, auth := range [][2]string{{"auto", "optional"}, {"optional", "required"}} {
		g, cert := startGuarded(t, files, "--tls-client-ca-file", known[1], "--tls-client-auth", auth[0], "--tls-admin-client-auth", auth[1])
		try := func(config *tls.Config) [2]error {
			_, err := g.dial("root", config, new(atomic.Int32))
			_, adminErr := g.adminAs("root", config).Topics(t.Context())
			return [2]error{err, adminErr}
		}
		for _, version := range []uint16{tls.VersionTLS11, tls.VersionTLS12, tls.VersionTLS13} {
			for _, shown := range [][]string{nil, known, foreign} {
				config := trusting(cert)
				config.MinVersion, config.MaxVersion = version, version
				if shown != nil {
					config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
						pair, err := tls.LoadX509KeyPair(shown[1], shown[3])
						return &pair, err
					}
				}
				for port, err := range try(config) {
					if want := version >= tls.VersionTLS12 && (slices.Equal(shown, known) || shown == nil && auth[port] == "optional"); want != (err == nil) {
						t.Errorf("port %d, %s, version %x, certificate %v: %v", port, auth[port], version, shown, err)
					}
				}
			}
		}
		for _, err := range try(nil) {
			if !strings.Contains(fmt.Sprint(err), "this port speaks TLS") {
				t.Errorf("without TLS: %v", err)
			}
		}
		g.kill()
	}
}

// Goal: neither port takes a handshake that would cost much memory.
func TestLargeHandshakes(t *testing.T) {
	files := &testCluster{t: t, dir: t.TempDir()}
	known, _ := files.certificate("known", "127.0.0.1")
	g, cert := startGuarded(t, files, "--tls-client-ca-file", known[1])
	defer g.kill()
	pair, err := tls.LoadX509KeyPair(known[1], known[3])
	g.check(err)
	for _, c := range []struct {
		protocols, chainBytes int
		taken                 bool
	}{{3000, 32 << 10, true}, {4096, 0, false}, {0, 48 << 10, false}} {
		config := trusting(cert)
		config.NextProtos = slices.Repeat([]string{"a"}, c.protocols)
		chain := slices.Repeat(pair.Certificate, 1+c.chainBytes/len(pair.Certificate[0]))
		config.Certificates = []tls.Certificate{{Certificate: chain, PrivateKey: pair.PrivateKey}}
		_, err := g.dial("root", config, new(atomic.Int32))
		_, adminErr := g.adminAs("root", config).Topics(t.Context())
		if (err == nil) != c.taken || (adminErr == nil) != c.taken {
			t.Errorf("%+v: client port: %v; admin port: %v", c, err, adminErr)
		}
	}
}
