//go:build linux || darwin

package main

import (
	"errors"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: with a follower's client address alone, over TLS and a relay, a client
// pauses a queue as its user. Its calls go on when the leader dies, and the
// pause holds.
func TestCallsOverFailover(t *testing.T) {
	testtime.Slow(t, "it waits for elections")
	t.Parallel()
	c, ctx := newHiddenCluster(t), t.Context()
	c.useTLS(nil)
	c.useClientTLS()
	c.useUsers()
	_, follower, _ := c.roles()
	root, err := c.dialAt("root", c.nodes[follower].client)
	c.check(err)
	app, err := c.dialAt("app", c.nodes[follower].client)
	c.check(err)
	_, err = root.DeclareQueue(ctx, "t", client.QueueOptions{})
	c.check(err)
	if err := app.Pause(ctx, "t"); !errors.Is(err, client.ErrNotPermitted) {
		t.Errorf("a user without operate pauses: %v", err)
	}
	c.check(root.Pause(ctx, "t"))

	if leader, _, _ := c.roles(); leader != follower { // a busy machine may cause an election
		c.end(syscall.SIGKILL, leader)
	}
	if q, err := app.Queue(ctx, "t"); err != nil || !q.Paused {
		t.Errorf("after the failover: %+v, %v", q, err)
	}
	if p, err := root.Resume(ctx, "t"); err != nil || p.Paused {
		t.Errorf("the resume: %+v, %v", p, err)
	}
}
