package config

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/access"
)

// Goal: an access key leads to its user. The error for a wrong one names the
// cause, and never the secret, wherever that stands.
func TestAccessKeys(t *testing.T) {
	const secret = "hush/hush+hush-hush"
	parse := func(keys string) (*access.Users, error) {
		file, _, err := parseUsers(fmt.Appendf(nil, `{"users": [{"name": "u", "access_keys": %s}, {"name": "v", "digests": "%x"}]}`,
			strings.ReplaceAll(keys, "SECRET", secret), sha256.Sum256([]byte("token"))), "", nil)
		if err != nil {
			return nil, err
		}
		return file.users, nil
	}
	const good = `{"id": "a", "secret": "SECRET"}`
	for _, keys := range []string{good, "[" + good + ",]", `{"Id": " a", "Secret": "SECRET\n"}`} {
		users, err := parse(keys)
		if err != nil {
			t.Fatal(err)
		}
		if key, _ := users.Key("a"); key.Secret != secret || users.Find(sha256.Sum256([]byte(key.Token()))).Name != "u" {
			t.Errorf("%s gives %v", keys, key)
		}
	}
	for keys, words := range map[string]string{
		`"a:SECRET"`:                             "must be a list such as",
		`{"SECRET": "a"}`:                        "must be a list such as",
		`{"id": "a", "secret": SECRET}`:          "double quotes",
		`{"id": "SECRET", "secret": "a"}`:        "access key 1: an id has",
		`{"id": "a", "id": "b"}`:                 "appears twice",
		`{"id": "a"}`:                            "a secret has 16 to",
		`{"id": "a", "secret": "SECRET é"}`:      "ASCII",
		`{"id": "token", "secret": "SECRET"}`:    "also a token",
		"[" + good + "," + good + "]":            "access key 2: another access key has the same id",
		"[" + strings.Repeat(good+",", 17) + "]": "at most 16",
	} {
		if _, err := parse(keys); err == nil || !strings.Contains(err.Error(), words) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: %v", keys, err)
		}
	}
}
