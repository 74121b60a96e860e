package quic

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"math/big"
	"testing"
	"time"
)

// Goal: a self-signed certificate is valid for a server and is no authority. A
// client that pins it trusts it for its hosts, and trusts nothing that it
// signs.
func TestSelfSignedIsNoAuthority(t *testing.T) {
	cert, err := SelfSigned([]string{"localhost", "127.0.0.1"}, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	leaf := cert.Leaf
	if leaf.IsCA || !leaf.BasicConstraintsValid || leaf.KeyUsage != x509.KeyUsageDigitalSignature ||
		len(leaf.ExtKeyUsage) != 1 || leaf.ExtKeyUsage[0] != x509.ExtKeyUsageServerAuth || leaf.SerialNumber.Sign() <= 0 {
		t.Fatalf("authority %v, usage %v %v, serial %v", leaf.IsCA, leaf.KeyUsage, leaf.ExtKeyUsage, leaf.SerialNumber)
	}
	pinned := x509.NewCertPool()
	pinned.AddCert(leaf)
	for host, want := range map[string]bool{"localhost": true, "127.0.0.1": true, "elsewhere": false, "::1": false} {
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: pinned, DNSName: host}); (err == nil) != want {
			t.Errorf("for %s: %v", host, err)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signed := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "another"}, DNSNames: []string{"another"},
		NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter,
	}
	der, err := x509.CreateCertificate(rand.Reader, signed, leaf, &key.PublicKey, cert.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	if signed, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	var unknown x509.UnknownAuthorityError
	if _, err := signed.Verify(x509.VerifyOptions{Roots: pinned, DNSName: "another"}); !errors.As(err, &unknown) {
		t.Errorf("what it signed: %v", err)
	}
}
