package client_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/client/internal/testnode"
)

// Goal: options and clients can be printed and logged without their token.
func TestTokenIsHidden(t *testing.T) {
	const token = "sesame-0123456789"
	server, err := testnode.Serve(testnode.New(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	options := client.Options{Addrs: []string{server.Addr}, Token: token}
	c, err := client.Dial(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	c.Close() // so that no goroutine writes the fields that fmt reads
	adminOptions := admin.Options{Token: token}
	operator, err := admin.New(adminOptions)
	if err != nil {
		t.Fatal(err)
	}
	config := struct{ Broker client.Options }{options}
	for _, value := range []any{options, &options, config, c, adminOptions, operator} {
		var out bytes.Buffer
		fmt.Fprintf(&out, "%v %+[1]v %#[1]v", value)
		slog.New(slog.NewTextHandler(&out, nil)).Info("", "value", value)
		slog.New(slog.NewJSONHandler(&out, nil)).Info("", "value", value)
		if n := strings.Count(out.String(), token); n > 0 {
			t.Errorf("%T shows the token %d times", value, n)
		}
	}
	if text := fmt.Sprintf("%#v", options); !strings.HasPrefix(text, `client.Options{Addrs:[]string{"`+server.Addr) {
		t.Errorf("the other fields are lost: %s", text)
	}
}
