package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
)

// resolvePeerTLS reads the files for TLS between the nodes, if there are any.
func (c *Config) resolvePeerTLS() error {
	var paths []string
	for _, key := range []string{"tls_peer_cert_file", "tls_peer_key_file", "tls_peer_ca_file"} {
		if path := c.values[key].text; path != unset && path != "" {
			paths = append(paths, path)
		}
	}
	switch {
	case len(paths) == 0:
		return nil
	case len(paths) < 3:
		return errors.New("tls_peer_cert_file, tls_peer_key_file and tls_peer_ca_file: set all three, or none")
	case len(c.Peers) == 0:
		return errors.New("tls_peer_cert_file: a single node has no peers: remove it, or set peers")
	}
	cert, err := tls.LoadX509KeyPair(paths[0], paths[1])
	if err != nil {
		return fmt.Errorf("tls_peer_cert_file and tls_peer_key_file: %w", err)
	}
	text, err := os.ReadFile(paths[2])
	if err != nil {
		return fmt.Errorf("tls_peer_ca_file: %w", err)
	}
	trusted := x509.NewCertPool()
	if !trusted.AppendCertsFromPEM(text) {
		return fmt.Errorf("tls_peer_ca_file: %s has no certificate in PEM", paths[2])
	}
	c.PeerTLS = &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}, SessionTicketsDisabled: true,
		RootCAs: trusted, ClientCAs: trusted, ClientAuth: tls.RequireAndVerifyClientCert,
	}
	return nil
}
