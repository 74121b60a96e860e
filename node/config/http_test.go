package config

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Goal: the HTTP port is open by default only beside the default client port,
// and other machines reach it only with tokens.
func TestListenHTTP(t *testing.T) {
	for _, c := range []struct {
		values          map[string]string
		listen, refusal string
	}{
		{values: nil, listen: "127.0.0.1:7180"},
		{values: map[string]string{"listen_client": "127.0.0.1:1"}},
		{values: map[string]string{"listen_http": "OFF"}},
		{values: map[string]string{"listen_client": "127.0.0.1:1", "listen_http": "127.0.0.1:2"}, listen: "127.0.0.1:2"},
		{values: map[string]string{"listen_http": "0.0.0.0:2", "allow_anonymous": "true"}, listen: "0.0.0.0:2"},
		{values: map[string]string{"listen_http": "0.0.0.0:2"}, refusal: "reachable from other machines"},
		{values: map[string]string{"listen_http": "7180"}, refusal: "not HOST:PORT"},
		{values: map[string]string{"http_allowed_origins": "*"}, refusal: "any web page"},
		{values: map[string]string{"http_allowed_origins": "example.com"}, refusal: "not an origin"},
		{values: map[string]string{"http_allowed_origins": "https://example.com/app"}, refusal: "not an origin"},
	} {
		got, err := FromValues(c.values)
		switch {
		case c.refusal != "":
			if err == nil || !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("%v: %v", c.values, err)
			}
		case err != nil || got.HTTP.Listen != c.listen:
			t.Errorf("%v: %+v, %v", c.values, got.HTTP, err)
		}
	}

	got, err := FromValues(map[string]string{"http_allowed_origins": "https://App.example.com/, http://localhost:3000"})
	if err != nil || !slices.Equal(got.HTTP.Origins, []string{"https://app.example.com", "http://localhost:3000"}) {
		t.Errorf("%v, %v", got.HTTP.Origins, err)
	}
}

// Goal: a start warns when messages are open to other machines in spite of
// tokens. The console gets its origins also without an HTTP port.
func TestAdminAccess(t *testing.T) {
	digests := filepath.Join(t.TempDir(), "digests")
	if err := os.WriteFile(digests, []byte(strings.Repeat("ab", 32)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, anonymous := range []bool{false, true} {
		c, err := FromValues(map[string]string{
			"token_digest_file": digests, "listen_admin": "0.0.0.0:7190", "admin_anonymous_read": strconv.FormatBool(anonymous),
			"listen_http": "off", "http_allowed_origins": "http://mq.example.com:7190",
		})
		if err != nil {
			t.Fatal(err)
		}
		warnings := strings.Join(c.TakeWarnings(time.Now()), "\n")
		if c.AdminAnonymousRead != anonymous || strings.Contains(warnings, "can read all messages") != anonymous || len(c.HTTP.Origins) != 1 {
			t.Errorf("admin_anonymous_read=%t: %t, %v, %q", anonymous, c.AdminAnonymousRead, c.HTTP.Origins, warnings)
		}
	}
}
