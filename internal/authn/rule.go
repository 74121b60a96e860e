package authn

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/node/access"
)

// Limits of rules.
const (
	RulesMax  = 16 // of one user
	claimsMax = 16 // of one rule
)

// genericClaims describe a token or a sign-on, and identify nobody.
var genericClaims = []string{"iss", "aud", "exp", "nbf", "iat", "jti", "typ", "ver", "nonce", "acr", "amr", "auth_time", "scope", "scp", "email_verified"}

// Rule says which JWTs belong to a user.
type Rule struct {
	User     string
	Issuer   string
	Audience string
	Claims   map[string]string // a JWT must have all of them
}

// Validate rejects a rule that would admit everyone who can get a token from
// the issuer. At a public issuer, that is everyone in the world.
func (r *Rule) Validate() error {
	if r.Issuer == "" || r.Audience == "" {
		return errors.New(`"issuer" and "audience" are required`)
	}
	if len(r.Claims) > claimsMax {
		return fmt.Errorf("there may be at most %d claims", claimsMax)
	}
	identifies := false
	for _, name := range slices.Sorted(maps.Keys(r.Claims)) {
		if value := r.Claims[name]; value == "" || value[0] == '*' || value[len(value)-1] == '*' {
			return fmt.Errorf("the claim %q needs an exact value, without wildcards", name)
		}
		identifies = identifies || !slices.Contains(genericClaims, name)
	}
	if !identifies {
		return errors.New(`"claims" needs a claim that identifies the caller, such as "sub", "email" or "groups"`)
	}
	return nil
}

// Selector is equal for two rules that match the same JWTs.
func (r *Rule) Selector() string {
	return fmt.Sprintf("%+q %+q %+q", r.Issuer, r.Audience, r.Claims) // fmt sorts the keys
}

// ID identifies the rule. It contains no secret, and so grants nothing.
func (r *Rule) ID() access.Digest {
	return sha512.Sum512_256(fmt.Appendf(nil, "%+q %s", r.User, r.Selector()))
}

// DelegateToken returns the token with which the HTTP port acts for the callers
// who match a rule. All nodes that have the same secret derive the same token.
// Signed URLs contain its digest, so its derivation must never change.
func DelegateToken(secret []byte, rule access.Digest) string {
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte("mortarmq delegate token\x00"))
	mac.Write(rule[:])
	return fmt.Sprintf("%x", mac.Sum(nil))
}

func (r *Rule) matchesClaims(claims map[string]any) bool {
	for name, want := range r.Claims {
		if !hasValue(claims[name], want) {
			return false
		}
	}
	// At many issuers, people can enter any address into their profile.
	return r.Claims["email"] == "" || hasValue(claims["email_verified"], "true")
}

// hasValue reports whether a claim equals want, or is a list that contains it.
func hasValue(claim any, want string) bool {
	switch claim := claim.(type) {
	case string:
		return claim == want
	case bool:
		return fmt.Sprint(claim) == want
	case []any:
		return slices.Contains(claim, any(want))
	}
	return false
}
