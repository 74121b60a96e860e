package authn

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"os"
	"path/filepath"
)

const (
	// secretName is the file in which a node without a cluster secret keeps the
	// secret of its delegate tokens. Backups must not include it: together with
	// their signing key, it is enough to sign URLs.
	secretName  = "oidc-secret"
	secretBytes = 32
)

// LoadSecret returns the secret that is stored in a data directory. If that is
// missing or damaged, it returns a new one, which only ends the signed URLs.
func LoadSecret(dataDir string) []byte {
	text, _ := os.ReadFile(filepath.Join(dataDir, secretName)) // StoreSecret reports a lasting problem
	if secret, err := hex.DecodeString(string(text)); err == nil && len(secret) == secretBytes {
		return secret
	}
	secret := make([]byte, secretBytes)
	rand.Read(secret)
	return secret
}

// StoreSecret keeps a secret for the next start, unless it is stored already.
// It does not sync: a power loss can only end the signed URLs, see LoadSecret.
func StoreSecret(dataDir string, secret []byte) error {
	if bytes.Equal(LoadSecret(dataDir), secret) {
		return nil
	}
	return os.WriteFile(filepath.Join(dataDir, secretName), hex.AppendEncode(nil, secret), 0o600)
}
