package config

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/node/access"
)

var identityFile = `{"issuers": [{"url": "https://id.invalid"}], "users": [
	{"name": "u", "oidc": {"issuer": "https://id.invalid", "audience": "mq", "claims": {"sub": "a"}}},
	{"name": "v", "oidc": [{"issuer": "https://id.invalid", "audience": "mq", "claims": {"sub": "b"}}],
	 "digests": ["` + strings.Repeat("1", 64) + `", {"digest": "` + strings.Repeat("0", 64) + `", "expires": "2030-06-30"}]}]}`

func parseIdentityFile(old, replacement, secret string) (*usersFile, error) {
	file, _, err := parseUsers([]byte(strings.Replace(identityFile, old, replacement, 1)), "dir", []byte(secret))
	return file, err
}

// Goal: a file that could admit the wrong caller is rejected, with the cause.
func TestIdentityErrors(t *testing.T) {
	for _, c := range []struct{ old, replacement, want string }{
		{`https`, `http`, `line 1: "issuers": "url" must be an https URL`},
		{`id.invalid`, `id.invalid/`, `is not in "issuers"`},
		{`"url"`, `"keys_file": "missing", "url"`, "keys_file: open dir"},
		{`"url"`, `"ca_file": "missing", "url"`, "ca_file: open dir"},
		{`"url"`, `"jwks": "x", "url"`, "use ca_file, keys_file, url"},
		{`[`, `[{"url": "https://id.invalid"},`, "same URL"},
		{`[`, `[` + strings.Repeat("{},", 16), "16 at most"},
		{`"audience": "mq",`, ``, `line 2: "oidc": "issuer" and "audience" are required`},
		{`"sub": "a"`, ``, "identifies the caller"},
		{`"sub": "a"`, `"aud": "mq", "email_verified": "true"`, "identifies the caller"},
		{`"a"`, `null`, "exact value"},
		{`"a"`, `"repo:shop/*"`, "wildcards"},
		{`"a"`, `["a", "c"]`, "must be a string"},
		{`"a"`, `"a", "sub": "c"`, "appears twice"},
		{`"a"`, `"b"`, "same rule"},
		{`"expires"`, `"expiry"`, "use digest, expires"},
		{`2030-06-30`, `06/07/2030`, `line 4: "digests": "expires": must be a date`},
		{`2030-06-30`, `2030-06-30T12:00:00`, "with its zone"},
		{`2030-06-30`, `0001-01-01`, "must be a date"},
	} {
		if _, err := parseIdentityFile(c.old, c.replacement, ""); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.replacement, err, c.want)
		}
	}
}

// Goal: nodes compare rules and expiries, but not their secrets or clocks.
func TestIdentityFingerprint(t *testing.T) {
	base, _ := parseIdentityFile("", "", "one")
	for old, replacement := range map[string]string{"": "", `"mq"`: `"other"`, `"a"`: `"c"`, "2030": "2031"} {
		file, err := parseIdentityFile(old, replacement, "two")
		if err != nil || (file.at(time.Unix(1<<33, 0)).Fingerprint() == base.users.Fingerprint()) != (old == "") {
			t.Errorf("%q: %v", replacement, err)
		}
	}
}

// Goal: a token ends at its time without a reload, and the log hears of that
// beforehand, once a day.
func TestTokenExpiry(t *testing.T) {
	end := time.Date(2030, 6, 30, 0, 0, 0, 0, time.UTC)
	c, err := Load([]string{"--users-file", write(t, "users", identityFile)}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	file, _ := parseIdentityFile("2030-06-30", "2030-06-30 02:00:00+0200", "")
	for _, step := range []struct {
		left time.Duration
		want string
	}{{15 * day, ""}, {14 * day, "rotate it"}, {14*day - time.Hour, ""}, {time.Second, "rotate it"}, {0, "expired at"}, {20 * day, ""}} {
		now := end.Add(-step.left)
		if got := strings.Join(c.TakeWarnings(now), ""); !strings.Contains(got, step.want) || (got == "") != (step.want == "") {
			t.Errorf("%v before the end: %q", step.left, got)
		}
		if users := file.at(now); (users.Find(access.Digest{}) != nil) != (step.left > 0) || users != file.at(now) {
			t.Errorf("%v before the end: wrong users", step.left)
		}
	}
}
