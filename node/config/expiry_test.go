package config

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"os"
	"strings"
	"testing"
	"time"
)

const day = 24 * time.Hour

// certificateFile returns a certificate and its key in PEM.
func certificateFile(t *testing.T, from, until time.Time) string {
	public, private, _ := ed25519.GenerateKey(nil) // an error shows below
	template := &x509.Certificate{NotBefore: from, NotAfter: until}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})) + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
}

// Goal: a certificate that is not valid does not replace one that is. The log
// hears of an expiry beforehand, once a day.
func TestExpiry(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	until := now.Add(100 * day)
	path := write(t, "pem", windows(certificateFile(t, now.Add(-100*day), until)))
	c, err := Load([]string{"--tls-cert-file", path, "--tls-key-file", path}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	good := c.ClientTLS()
	reread := func(text string) error {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := c.Watched[0].Reread()
		return err
	}
	expired := certificateFile(t, now.Add(-2*day), now.Add(-day))
	for text, cause := range map[string]string{
		expired: "expired at", certificateFile(t, now.Add(-day), until) + expired: "expired at", certificateFile(t, now.Add(day), until): "not valid before",
	} {
		if err := reread(text); err == nil || !strings.Contains(err.Error(), cause) || c.ClientTLS() != good || !c.Expiries()["tls_cert_file"].Equal(until) {
			t.Errorf("%s: %v", cause, err)
		}
	}
	for _, step := range []struct {
		left time.Duration
		want string
	}{{31 * day, ""}, {29 * day, "renew it"}, {29*day - time.Hour, ""}, {28 * day, "renew it"}, {time.Hour, "renew it"}, {-time.Hour, "expired at"}} {
		if got := strings.Join(c.TakeWarnings(until.Add(-step.left)), ""); !strings.Contains(got, step.want) || (got == "") != (step.want == "") {
			t.Errorf("%v before the end: %q", step.left, got)
		}
	}
	if err := reread(certificateFile(t, now.Add(-day), until.Add(day))); err != nil || !c.Expiries()["tls_cert_file"].Equal(until.Add(day)) {
		t.Fatal(err, c.Expiries())
	}
}

// Goal: a file of authorities lasts as long as its last one.
func TestValidityOfAuthorities(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	file := certificateFile(t, now.Add(-2*day), now.Add(-day)) + certificateFile(t, now, now.Add(day))
	if v := validityOf([]byte(file), true); !v.until.Equal(now.Add(day)) || v.flaw(now) != "" {
		t.Fatal(v)
	}
}
