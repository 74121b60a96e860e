//go:build linux || darwin

package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
)

// Goal: a topic that the broker does not create for now is given up after a
// while, with the broker's reason.
func TestTopicsCreateGivesUp(t *testing.T) {
	defer func(d time.Duration) { declareTimeout = d }(declareTimeout)
	b := startBroker(t, session.Config{}, op.Settings{MaxTopics: 1})
	b.run("topics create first")
	// On a loaded machine the time may be over before the first refusal.
	for declareTimeout = 300 * time.Millisecond; ; declareTimeout *= 4 {
		out, code := b.run("topics create second")
		if code != exitOK && strings.Contains(out, "QUOTA_EXCEEDED: max_topics is reached: delete a topic") {
			return
		}
		if code == exitOK || declareTimeout > 10*time.Second {
			t.Fatalf("exit %d: %s", code, out)
		}
	}
}
