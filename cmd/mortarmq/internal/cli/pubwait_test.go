//go:build linux || darwin

package cli

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
)

// Goal: pub says why it waits while the broker keeps refusing its messages.
func TestPubSaysWhyItWaits(t *testing.T) {
	t.Parallel()
	b := startBroker(t, session.Config{}, op.Settings{ProducerWindowBytes: 1})
	b.run("topics create t")
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	errs := &cancelingBuffer{cancel: cancel}
	e := Env{Args: []string{"pub", "t"}, Stdin: strings.NewReader("a\nb\n"), Stdout: io.Discard, Stderr: errs, Getenv: b.getenv}
	if code := e.Run(ctx); code != exitInterrupted || strings.Count(errs.String(), "too many producers are active") != 1 {
		t.Fatalf("exit %d: %q", code, errs.String())
	}
}
