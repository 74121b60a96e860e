package config

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/internal/authn"
	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/node/access"
)

// parseIssuers parses "issuers" of the users file. Paths are relative to dir.
func parseIssuers(list textfile.Value, dir string) (issuers []authn.Issuer, _ error) {
	entries := entriesOf(list)
	if len(entries) > authn.IssuersMax {
		return nil, fmt.Errorf("line %d: there are %d issuers, %d at most", list.Line(), len(entries), authn.IssuersMax)
	}
	for _, entry := range entries {
		issuer, err := parseIssuer(entry, dir)
		if err == nil && hasIssuer(issuers, issuer.URL) {
			err = errors.New("another issuer has the same URL")
		}
		if err != nil {
			return nil, fmt.Errorf(`line %d: "issuers": %w`, entry.Line(), err)
		}
		issuers = append(issuers, issuer)
	}
	return issuers, nil
}

func parseIssuer(entry textfile.Value, dir string) (is authn.Issuer, _ error) {
	if err := readObject(entry, fields{"url": intoString(&is.URL), "ca_file": intoString(&is.CAFile), "keys_file": intoString(&is.KeysFile)}); err != nil {
		return is, err
	}
	for _, path := range []*string{&is.CAFile, &is.KeysFile} {
		if *path != "" && !filepath.IsAbs(*path) {
			*path = filepath.Join(dir, *path)
		}
	}
	return is, is.Validate()
}

func hasIssuer(issuers []authn.Issuer, url string) bool {
	return slices.ContainsFunc(issuers, func(is authn.Issuer) bool { return is.URL == url })
}

// oidcRules is "oidc" of a user: a list of rules, or a single one.
type oidcRules []authn.Rule

func (l *oidcRules) UnmarshalJSON(data []byte) (err error) {
	*l, err = parseEntries(data, parseRule)
	if len(*l) > authn.RulesMax {
		return fmt.Errorf("a user has at most %d rules", authn.RulesMax)
	}
	return err
}

func parseRule(entry textfile.Value) (authn.Rule, error) {
	rule := authn.Rule{Claims: map[string]string{}}
	readClaims := func(claims textfile.Value) error {
		return eachMember(claims, func(m textfile.Member) error {
			var value string
			err := intoString(&value)(m.Value)
			rule.Claims[m.Name] = value
			return err
		})
	}
	if err := readObject(entry, fields{"issuer": intoString(&rule.Issuer), "audience": intoString(&rule.Audience), "claims": readClaims}); err != nil {
		return rule, err
	}
	return rule, rule.Validate()
}

// addRules adds the rules of a user to c, and their delegate tokens to u.
// owners has the users of the rules so far, by selector.
func addRules(c *authn.Config, u *access.User, rules oidcRules, owners map[string]string) error {
	for _, rule := range rules {
		if !hasIssuer(c.Issuers, rule.Issuer) {
			return fmt.Errorf(`the issuer %q is not in "issuers"`, rule.Issuer)
		}
		if other, taken := owners[rule.Selector()]; taken {
			return fmt.Errorf(`user %q has the same rule in "oidc": a token belongs to one user`, other)
		}
		owners[rule.Selector()] = u.Name

		rule.User = u.Name
		c.Rules = append(c.Rules, rule)
		if u.Delegates == nil {
			u.Delegates = map[access.Digest]access.Digest{}
		}
		id := rule.ID()
		u.Delegates[id] = sha256.Sum256([]byte(authn.DelegateToken(c.Secret, id)))
	}
	return nil
}
