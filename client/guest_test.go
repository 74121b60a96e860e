package client

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock/osclock"
	"github.com/mortarmq/mortarmq/internal/looptoken"
	"github.com/mortarmq/mortarmq/net"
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

type slowBroker struct{}

func (slowBroker) RunBrokerAfter(send func()) {
	send()
	time.Sleep(time.Minute)
}

// silentNetwork never reports anything, so only timers drive its Client.
type silentNetwork struct{}

func (silentNetwork) Submit([]net.Request)                     {}
func (silentNetwork) Poll(into []net.Event, _ int) []net.Event { return into }
func (silentNetwork) Close() error                             { return nil }

// Goal: the loop keeps its deadlines after its timer has fired while a caller
// held the token.
func TestTimerFiresDuringGuest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opt := Options{Addrs: []string{"leader:0"}, Seed: 1}.withDefaults()
		c := &Client{clock: osclock.New(), core: core.New(opt.core()), net: silentNetwork{}, broker: slowBroker{}, token: looptoken.New()}
		c.done = make(chan struct{})
		c.inbox.wakeLoop = c.token.Notify
		c.publishCallbacks.init()
		go c.loop()
		defer c.Close()
		synctest.Wait()

		c.sendPosted()
		last := c.turnAt.Load()
		time.Sleep(time.Minute)
		if c.turnAt.Load() == last {
			t.Error("the client has stopped trying to connect")
		}
	})
}
