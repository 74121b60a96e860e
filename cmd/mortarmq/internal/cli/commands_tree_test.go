//go:build linux || darwin

package cli

import (
	"testing"
	"time"
)

// Goal: the shell is offered commands, values and the broker's names, but no
// name that it might execute, and no error if there is no broker.
func TestCompletion(t *testing.T) {
	defer func(d time.Duration) { completionTimeout = d }(completionTimeout)
	completionTimeout = time.Minute
	b := newBroker(t, nil)
	b.makeDeadLetters("orders", "billing", "a")
	b.makeDeadLetters("mail", "b$(id)", "a")
	for line, want := range map[string]string{
		"dlq red": "redrive\n", "dlq purge o": "orders\n", "dlq redrive orders --to m": "mail\n", "groups delete b": "billing\n",
		"sub orders --group b": "billing\n", "groups reset billing --to e": "earliest\nlatest\n", "tail --admin 127.0.0.1:1 o": "",
	} {
		b.expect(exitOK, want+":4\n", "", "__completeNoDesc "+line)
	}
	b.expect(exitOK, ":0\n", "", "__completeNoDesc dump f") // files
}
