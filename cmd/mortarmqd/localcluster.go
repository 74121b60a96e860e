//go:build linux || darwin || windows

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/server"
)

// restartAfter is how long --local-cluster waits before it restarts a node that
// was stopped or killed.
const restartAfter = 5 * time.Second

// localNode is one node of --local-cluster, across its restarts.
type localNode struct {
	config.LocalNode
	process atomic.Pointer[os.Process] // the most recently started process
}

// runLocalCluster runs three nodes until a signal arrives or one of them fails.
// Each node is a separate process, so that the user can kill it to try a
// failover.
func (m Main) runLocalCluster(c *config.Config) error {
	secretFile, err := localSecret(c.DataDir)
	if err != nil {
		return fmt.Errorf("data_dir: %w", err)
	}
	configs, err := c.LocalNodes(secretFile)
	if err != nil {
		return err
	}
	stderr := &logWriter{to: m.Stderr}
	defer endOnHangUp(newLogger(c, stderr), stderr)()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var nodes []*localNode
	ended := make(chan error)
	for _, config := range configs {
		n := &localNode{LocalNode: config}
		nodes = append(nodes, n)
		go func() { ended <- n.keepRunning(ctx, m) }()
	}
	var announcing sync.WaitGroup
	defer announcing.Wait()
	announcing.Go(func() { m.announce(ctx, c, nodes) })

	var failure error
	var filter signalFilter
	for running := len(nodes); running > 0; {
		select {
		case <-m.Signals:
			if filter.counts() && ctx.Err() != nil { // the nodes are already draining, so this signal kills them
				for _, n := range nodes {
					n.kill()
				}
			}
		case err := <-ended:
			running--
			if failure == nil {
				failure = err
			}
		}
		stop()
	}
	return failure
}

// localSecret returns the path of the file in dir that holds the cluster's
// secret. It creates the file with a random secret if it is missing or empty.
func localSecret(dir string) (string, error) {
	path := filepath.Join(dir, "secret")
	if info, err := os.Stat(path); err == nil && info.Size() > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return path, err
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return "", err
	}
	return path, os.WriteFile(path, []byte(rand.Text()+"\n"), 0o600)
}

// keepRunning runs the node, and restarts it whenever it was stopped or killed.
// It returns when ctx ends, or when the node exits with an error.
func (n *localNode) keepRunning(ctx context.Context, m Main) error {
	for again := false; ; again = true {
		cmd, err := n.start(ctx, m)
		if err == nil {
			if again {
				fmt.Fprintf(m.Stdout, "node %d runs again, with pid %d\n", n.ID, cmd.Process.Pid)
			}
			err = cmd.Wait()
		}
		if ctx.Err() != nil {
			return nil
		}
		// A node that somebody has stopped or killed has not failed.
		if exit, ok := errors.AsType[*exec.ExitError](err); err != nil && (!ok || exit.Exited()) {
			return fmt.Errorf("node %d could not start or gave up: %w", n.ID, err)
		}
		fmt.Fprintf(m.Stdout, "node %d has ended, and starts again in %v\n", n.ID, restartAfter)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(restartAfter):
		}
	}
}

// start starts the node's process. The node shuts down gracefully when ctx ends
// or this process exits, because both close its standard input.
func (n *localNode) start(ctx context.Context, m Main) (*exec.Cmd, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, program, slices.Concat(m.Args, n.Flags)...)
	cmd.Stderr = m.Stderr
	// The node gets its own process group. Otherwise Ctrl-C would reach it
	// twice, and the second signal cuts its drain short.
	cmd.SysProcAttr = ownProcessGroup()
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	cmd.Cancel = input.Close
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	n.process.Store(cmd.Process)
	return cmd, nil
}

func (n *localNode) kill() {
	if p := n.process.Load(); p != nil {
		_ = p.Kill() // fails if the process has already ended
	}
}

// stopWithInput drains a node of a local cluster when its standard input is
// closed. So the node does not outlive its parent process, even if that is
// killed.
func stopWithInput(d *server.Server) {
	_, _ = io.Copy(io.Discard, os.Stdin) // a read error also counts as the end of the input
	d.Stop()
}

// announce says how to reach the nodes, once all are ready.
func (m Main) announce(ctx context.Context, c *config.Config, nodes []*localNode) {
	var table strings.Builder
	var clients, admins []string
	for _, n := range nodes {
		if !n.awaitReady(ctx, c) {
			return
		}
		fmt.Fprintf(&table, "node %d: pid %d, client port %s, admin port %s\n", n.ID, n.process.Load().Pid, n.ListenClient, n.ListenAdmin)
		clients = append(clients, n.ListenClient)
		admins = append(admins, n.ListenAdmin)
	}
	fmt.Fprintf(m.Stdout, "\nA cluster of three is ready, with its data in %s. Ctrl-C stops it.\n%s\nexport MORTARMQ_ADDR=%s\nexport MORTARMQ_ADMIN=%s\n\n",
		c.DataDir, &table, strings.Join(clients, ","), strings.Join(admins, ","))
}

// awaitReady polls the node's admin port until the node is ready. It returns
// false if ctx ends first.
func (n *localNode) awaitReady(ctx context.Context, c *config.Config) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(startingEvery):
		}
		if _, err := probe(c, n.ListenAdmin, "/readyz"); err == nil && n.process.Load() != nil {
			return true
		}
	}
}
