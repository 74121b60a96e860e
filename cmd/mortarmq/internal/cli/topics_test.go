//go:build linux || darwin

package cli

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
)

// Goal: a limit that only an operator lifts is reported without a wait.
func TestTopicsCreateAtLimit(t *testing.T) {
	defer func(d time.Duration) { declareTimeout = d }(declareTimeout)
	b := startBroker(t, session.Config{}, op.Settings{MaxTopics: 1})
	b.run("topics create first")
	declareTimeout = time.Hour
	b.steps([]step{{"topics create second", exitRefused, "QUOTA_EXCEEDED: max_topics is reached: delete a topic"}})
}
