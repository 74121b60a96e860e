package client

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/looptoken"
)

type brokenBroker struct{}

func (brokenBroker) RunBrokerAfter(func()) { panic("a broken invariant") }

// Goal: a panic in a turn that a caller runs ends the process, although the
// caller recovers as net/http does. The report names the place.
func TestGuestCannotRecover(t *testing.T) {
	if os.Getenv("TEST_BROKEN_BROKER") != "" {
		defer func() { _ = recover() }()
		c := &Client{broker: brokenBroker{}, token: looptoken.New()}
		c.token.Release()
		c.sendPosted()
		return
	}
	cmd := exec.Command(os.Args[0], "-test.run=^TestGuestCannotRecover$")
	cmd.Env = append(os.Environ(), "TEST_BROKEN_BROKER=1")
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "panic: a broken invariant") || !strings.Contains(string(out), "RunBrokerAfter") {
		t.Errorf("the process ended with %v:\n%s", err, out)
	}
}
