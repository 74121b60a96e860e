// Package streamurl makes and opens the signed addresses of streams.
//
// An address is Prefix, and then in URL-safe base64 the number of the key (4
// bytes), a random nonce (24), and the JSON of a Grant, which is sealed with
// XChaCha20-Poly1305. So its holder can neither change the grant nor read it.
package streamurl

import (
	"crypto/cipher"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/mortarmq/mortarmq/internal/signing"
)

// Prefix begins the path of every signed address, and of nothing else.
const Prefix = "/v1/streams/"

// Limits of an address.
const (
	DefaultLifetime = time.Hour
	LifetimeMax     = 7 * 24 * time.Hour
	ReadersMax      = 16      // on one node
	PathBytesMax    = 4 << 10 // proxies refuse much longer ones
)

const (
	numberSize = 4
	headerSize = numberSize + chacha20poly1305.NonceSizeX
)

// Grant is what an address permits.
type Grant struct {
	Queue   string   `json:"q"`
	Job     string   `json:"j"`
	Status  []string `json:"s,omitempty"` // the keys that it shows
	Expires int64    `json:"e"`           // Unix ms
	Issuer  []byte   `json:"i"`           // a signing.Issuer
}

// The errors of Open.
var (
	ErrInvalid  = errors.New("this address is not valid, or its key was rotated: ask the application for a new one")
	ErrExpired  = errors.New("this address has expired: ask the application for a new one")
	ErrNewerKey = errors.New("this node does not have the key of this address yet: try again")
)

func cipherOf(key signing.Key) cipher.AEAD {
	aead, _ := chacha20poly1305.NewX(key.Derive("stream address", nil)) // it fails only for another size
	return aead
}

// Sign returns the path of a new address.
func Sign(key signing.Key, g Grant) string {
	plain, _ := json.Marshal(g) // it has only plain values
	header := make([]byte, headerSize)
	binary.BigEndian.PutUint32(header, key.Number)
	nonce := header[numberSize:]
	rand.Read(nonce)
	return pathOf(slices.Concat(header, cipherOf(key).Seal(nil, nonce, plain, nil)))
}

func pathOf(address []byte) string { return Prefix + base64.RawURLEncoding.EncodeToString(address) }

// Open returns the grant of a path that is valid now.
func Open(key signing.Key, path string, now time.Time) (g Grant, err error) {
	address, err := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(path, Prefix))
	// Readers are counted by the path, so an address has only one spelling.
	if err != nil || len(address) < headerSize || pathOf(address) != path {
		return g, ErrInvalid
	}
	number := binary.BigEndian.Uint32(address)
	if number == key.Number+1 {
		return g, ErrNewerKey
	}
	if number != key.Number || key.Number == 0 {
		return g, ErrInvalid
	}

	plain, err := cipherOf(key).Open(nil, address[numberSize:headerSize], address[headerSize:], nil)
	if err != nil || json.Unmarshal(plain, &g) != nil || len(g.Issuer) != len(signing.Issuer{}) {
		return Grant{}, ErrInvalid
	}
	if now.UnixMilli() >= g.Expires {
		return Grant{}, ErrExpired
	}
	return g, nil
}
