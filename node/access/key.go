package access

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
)

// Limits of access keys.
const (
	KeysMax       = 16 // of one user
	KeyIDBytesMax = 128
	// SecretBytesMin keeps the shortest passwords out. Whoever sees one signed
	// request can try secrets against it offline.
	SecretBytesMin = 16
	SecretBytesMax = 256
)

// Key is an access key, with which clients of SQS sign their requests. The id
// is public.
type Key struct{ ID, Secret string }

// Token returns the token with which the HTTP port acts for a request that the
// key has signed. Every node derives the same one, so the leader knows the user
// of a request that a follower has verified. The secret does not follow from
// it.
func (k Key) Token() string {
	mac := hmac.New(sha256.New, []byte(k.Secret))
	mac.Write([]byte("mortarmq token of " + k.ID))
	return fmt.Sprintf("%x", mac.Sum(nil))
}

// validate quotes neither part, because the two may have been swapped.
func (k Key) validate() error {
	notInID := func(c rune) bool {
		return !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.ContainsRune("-_.", c))
	}
	notInSecret := func(c rune) bool { return c <= ' ' || c > '~' }
	switch {
	case k.ID == "" || len(k.ID) > KeyIDBytesMax || strings.ContainsFunc(k.ID, notInID):
		return fmt.Errorf("an id has 1 to %d letters, digits, hyphens, underscores and dots", KeyIDBytesMax)
	case len(k.Secret) < SecretBytesMin || len(k.Secret) > SecretBytesMax || strings.ContainsFunc(k.Secret, notInSecret):
		return fmt.Errorf("a secret has %d to %d characters of ASCII, and no space: create one with openssl rand -hex 20", SecretBytesMin, SecretBytesMax)
	case k.ID == k.Secret:
		return errors.New("the secret is the same as the id, which every request shows")
	}
	return nil
}

// addKeys adds the keys of a user. All digests must have been added.
func (us *Users) addKeys(u *User) error {
	if len(u.Keys) > KeysMax {
		return fmt.Errorf("a user has at most %d access keys", KeysMax)
	}
	for i, k := range u.Keys {
		err := k.validate()
		if _, taken := us.byKeyID[k.ID]; taken {
			err = errors.New("another access key has the same id")
		}
		if us.Find(sha256.Sum256([]byte(k.ID))) != nil {
			err = errors.New("the id is also a token, and every request shows it: choose another id")
		}
		d := sha256.Sum256([]byte(k.Token()))
		if err == nil && us.Find(d) != nil {
			err = errors.New("a user has the digest that stands for this key")
		}
		if err != nil {
			return fmt.Errorf("access key %d: %w", i+1, err)
		}
		us.byKeyID[k.ID] = k
		us.byDigest[d] = &Login{User: u, Digest: d, Of: us}
	}
	return nil
}

// Key returns the access key that has an id.
func (us *Users) Key(id string) (Key, bool) {
	k, ok := us.byKeyID[id]
	return k, ok
}
