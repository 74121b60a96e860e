package outbox

import "testing"

// Goal: no demand for encryption is dropped from a URL, and no password is
// rewritten.
func TestURLKeepsSecurity(t *testing.T) {
	config, _, err := parseURL("postgresql+asyncpg://u:a&ssl=allow@db/shop?ssl=verify-full&gssencmode=require&sslaccept=strict")
	if err != nil {
		t.Fatal(err)
	}
	c := config.ConnConfig
	if c.TLSConfig == nil || c.TLSConfig.InsecureSkipVerify || len(c.Fallbacks) > 0 {
		t.Error("the server is not verified")
	}
	if c.Password != "a&ssl=allow" || c.RuntimeParams["gssencmode"] == "" || c.RuntimeParams["sslaccept"] == "" {
		t.Error(c.Password, c.RuntimeParams)
	}
}
