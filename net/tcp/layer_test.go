package tcp

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	stdnet "net"
	"testing"

	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/nettest"
)

// openedForPeers is opened for the plane that has the layer.
func openedForPeers(t *testing.T, options Options) (*Network, string, chan struct{}) {
	n, _, woken := opened(t, options)
	addr, err := n.Listen("127.0.0.1:0", net.PlanePeer)
	if err != nil {
		t.Fatal(err)
	}
	return n, addr, woken
}

// tlsLayer returns TLS with a new certificate that nobody verifies.
func tlsLayer(t *testing.T) Layer {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, InsecureSkipVerify: true}
	return func(socket stdnet.Conn, dialed string) io.ReadWriter {
		if dialed != "" {
			return tls.Client(socket, config)
		}
		return tls.Server(socket, config)
	}
}

// Goal: TLS keeps the contract of package net.
func TestConformanceTLS(t *testing.T) {
	nettest.Run(t, func(t *testing.T) nettest.Harness {
		n, addr, woken := openedForPeers(t, Options{PeerLayer: tlsLayer(t)})
		return nettest.Harness{Server: n, Client: n, Addr: addr, Plane: net.PlanePeer, Queues: true, Nowhere: nowhere(t), Step: func() { <-woken }}
	})
}
