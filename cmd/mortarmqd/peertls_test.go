//go:build linux || darwin

package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	stdnet "net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// certificate makes a self-signed certificate for an address. It returns the
// flags that use it, and its text.
func (c *testCluster) certificate(name, ip string) (flags []string, text []byte) {
	public, private, _ := ed25519.GenerateKey(nil) // the system's randomness does not fail
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, IPAddresses: []stdnet.IP{stdnet.ParseIP(ip)}, NotAfter: time.Now().AddDate(1, 0, 0)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		c.t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		c.t.Fatal(err)
	}
	text = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	return []string{
		"--tls-peer-cert-file", c.write(name+".crt", text),
		"--tls-peer-key-file", c.write(name+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})),
	}, text
}

// useTLS gives all nodes a certificate. They trust it, and others.
func (c *testCluster) useTLS(others []byte) {
	flags, text := c.certificate("good", "127.0.0.1")
	c.flags = append(flags, "--tls-peer-ca-file", c.write("ca.crt", append(text, others...)))
}

// Goal: the end that dials and the end that accepts each refuse a node that
// knows the secret and has no fitting certificate. With one, large messages are
// replicated.
func TestPeerTLS(t *testing.T) {
	testtime.Slow(t, "it starts several clusters")
	t.Parallel()
	c := newTestCluster(t, nil)
	foreign, _ := c.certificate("foreign", "127.0.0.1")
	elsewhere, text := c.certificate("elsewhere", "192.0.2.1")
	if code, _, stderr := runMain(append(c.args(0), foreign...)...); code != 1 || !strings.Contains(stderr, "set all three") {
		t.Fatalf("exit %d: %s", code, stderr)
	}
	c.useTLS(text)
	plain := []string{"--tls-peer-cert-file=-", "--tls-peer-key-file=-", "--tls-peer-ca-file=-"}
	for _, bad := range []struct {
		dials, accepts []string
		why            string
	}{
		{foreign, nil, "didn't provide a certificate"}, {nil, foreign, "unknown authority"},
		{nil, elsewhere, "valid for 192.0.2.1"}, {plain, nil, "does not look like a TLS handshake"},
	} {
		c.start(2, bad.accepts...)
		c.start(1, bad.dials...)
		c.until(bad.why, func() bool { return c.logged(bad.why) > 0 })
		c.end(syscall.SIGKILL, 1, 2)
	}
	if c.logged("is connected") > 0 {
		t.Fatal("a link without a fitting certificate")
	}
	c.heal()
	c.healthy()
	p, err := (&load{c: c}).dial().Producer(t.Context(), "t", client.ProducerOptions{})
	if err == nil {
		_, err = p.Publish(t.Context(), client.Message{Value: make([]byte, 10<<20)})
	}
	if err != nil {
		t.Fatal(err)
	}
	c.healthy()
	c.end(syscall.SIGTERM, 0, 1, 2)
}

// Goal: a node that runs takes a new certificate and a new authority, for
// connections that it dials and those that it accepts.
func TestPeerTLSReload(t *testing.T) {
	testtime.Slow(t, "it starts a cluster")
	t.Parallel()
	c := newTestCluster(t, nil)
	c.useTLS(nil)
	c.start(1)
	c.useTLS(nil)
	c.signal(1, syscall.SIGHUP)
	c.until("the reload", func() bool { return c.logged(`"reloaded"`) > 0 })
	c.heal()
	c.until("both links", func() bool { return strings.Count(c.nodes[1].laterLog.String(), "is connected") >= 2 })
	c.end(syscall.SIGKILL, 0, 1, 2)
}
