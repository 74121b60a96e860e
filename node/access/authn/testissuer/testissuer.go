// Package testissuer is an OpenID Connect issuer on loopback, for tests. It
// publishes keys, and signs whatever a test asks for.
package testissuer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// Audience is the default audience of tokens.
const Audience = "mortarmq"

// Claims overrides the default claims of a token. A nil value removes the
// claim.
type Claims = map[string]any

// Key is a private key of an issuer.
type Key struct {
	jose.JSONWebKey
	Issuer string
	Type   jose.ContentType // the header "typ" of its JWTs, if set
}

// NewKey returns a key for ES256.
func NewKey(issuer, id string) Key {
	private := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	return Key{JSONWebKey: jose.JSONWebKey{Key: private, KeyID: id, Algorithm: string(jose.ES256)}, Issuer: issuer}
}

// Sign returns a JWT that is valid for an hour, unless changes say otherwise.
func (k Key) Sign(subject string, changes Claims) string {
	claims := Claims{"iss": k.Issuer, "aud": Audience, "sub": subject, "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(claims, changes)
	maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
	options := &jose.SignerOptions{}
	if k.Type != "" {
		options.WithType(k.Type)
	}
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(k.Algorithm), Key: k.JSONWebKey}, options))
	return must(jwt.Signed(signer).Claims(claims).Serialize())
}

// SignInDialect returns a nonstandard JWT, which is accepted only if the
// issuer's options allow its deviations: "iss" has no scheme, and "aud", "sub"
// and "email_verified" are missing or empty. role goes into a nested claim.
func (k Key) SignInDialect(role string) string {
	return k.Sign("", Claims{
		"iss": strings.TrimPrefix(k.Issuer, "https://"), "aud": nil, "client_id": Audience, "common_name": "service",
		"email": "a@example.com", "scope": "openid mq", "realm": Claims{"roles": []string{"staff", role}},
	})
}

// Groups returns group ids as Entra sends them: UUIDs, which hardly compress.
func Groups(count int) (ids []string) {
	for range count {
		ids = append(ids, uuid.NewV4().String())
	}
	return ids
}

// Unsigned returns a token with the same claims, and the algorithm "none".
func Unsigned(token string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + strings.Split(token, ".")[1] + "."
}

// KeySet returns the JSON Web Key Set with the public parts of keys.
func KeySet(keys ...Key) []byte {
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	for _, k := range keys {
		set.Keys = append(set.Keys, k.Public())
	}
	return must(json.Marshal(set))
}

// Issuer serves discovery and keys over HTTPS.
type Issuer struct {
	*httptest.Server
	Key    // the key that the issuer publishes at its start
	CAFile string

	published atomic.Pointer[[]byte]
}

// Start starts an issuer, which ends with the test.
func Start(t testing.TB) *Issuer {
	is := &Issuer{}
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(Claims{"issuer": "https://" + r.Host, "jwks_uri": "https://" + r.Host + "/keys"}) // fails only on a disconnect
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(*is.published.Load()) })
	is.Server, is.CAFile = ServeTLS(t, mux)
	is.Key = NewKey(is.URL, "first")
	is.Publish(is.Key)
	return is
}

// Publish replaces the issuer's keys.
func (is *Issuer) Publish(keys ...Key) { is.published.Store(new(KeySet(keys...))) }

// ServeTLS serves h until the test ends. caFile has the server's certificate.
func ServeTLS(t testing.TB, h http.Handler) (_ *httptest.Server, caFile string) {
	server := httptest.NewTLSServer(h)
	t.Cleanup(server.Close)
	caFile = filepath.Join(t.TempDir(), "issuer.crt")
	if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	return server, caFile
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
