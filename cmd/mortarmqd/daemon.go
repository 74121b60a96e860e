//go:build linux || darwin || windows

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/mortarmq/mortarmq/cmd/internal/version"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/server"
)

// Main holds the arguments, streams and signals for one run of mortarmqd, so
// that tests can run the program in the same way as main.
type Main struct {
	Args    []string
	Stdin   io.Reader
	Stdout  io.Writer
	Stderr  io.Writer
	Signals <-chan os.Signal
	// Ready, if it is set, is called with the addresses when the ports are
	// open.
	Ready func(client, admin string)
}

// Run serves until a signal ends it, and returns the exit code: 0 after a
// graceful shutdown, and 1 if the broker could not start or has failed.
func (m Main) Run() int {
	c, err := config.Load(m.Args, m.Stdout)
	if errors.Is(err, config.ErrHelp) {
		return 0
	}
	if err != nil {
		return m.fail(err)
	}
	if c.VersionOnly {
		fmt.Fprintln(m.Stdout, "mortarmqd", version.String())
		return 0
	}
	if c.CheckOnly {
		if err := errors.Join(c.DisabledRules()...); err != nil {
			return m.fail(fmt.Errorf("users_file: %w", err))
		}
		for _, text := range append(c.TakeWarnings(time.Now()), httpWarnings(c)...) {
			fmt.Fprintln(m.Stderr, "mortarmqd: warning:", text)
		}
		if err := c.Print(m.Stdout); err != nil {
			return m.fail(err)
		}
		return 0
	}
	switch {
	case c.HealthCheck != "":
		err = m.healthCheck(c)
	case c.Promote != nil:
		err = m.promote(c)
	case c.LocalCluster:
		err = m.runLocalCluster(c)
	default:
		err = m.serve(c)
	}
	if err != nil {
		return m.fail(err)
	}
	return 0
}

// httpWarnings returns a warning if the default HTTP port is off because of
// another configuration key. Package config does not warn of this, because a
// broker that is embedded in a Go program has no HTTP port by default.
func httpWarnings(c *config.Config) []string {
	if !c.HTTPByDefault() || c.HTTP.Listen != "" || c.LocalCluster {
		return nil
	}
	return []string{"listen_http: the HTTP API and SQS are off, because listen_client is changed or another key has their port: " +
		"set listen_http to an address such as 0.0.0.0:7180, or to off"}
}

func (m Main) fail(err error) int {
	fmt.Fprintf(m.Stderr, "mortarmqd: %v\n", err)
	return 1
}

// serve runs the broker and the admin port until the broker ends.
func (m Main) serve(c *config.Config) error {
	tuneRuntime()
	stderr := &logWriter{to: m.Stderr}
	defer stderr.flush(closeMax)
	log := newLogger(c, stderr)
	if c.LocalNode {
		log = log.With("local_node", c.NodeID)
	}
	stderr.onDropped = func(lines int) { log.Warn("standard error was blocked, and log lines were dropped", "lines", lines) }
	limit, err := raiseLimit()
	if err != nil {
		return err
	}
	files, err := shareDescriptors(limit, c)
	if err != nil {
		return err
	}
	files.warnIfShort(log, c)
	for _, text := range httpWarnings(c) {
		log.Warn(text)
	}
	if c.Shrink {
		log.Error("this node leaves its cluster for good: acknowledged messages that only the other nodes have are lost; " +
			"never start those with their data again")
	}
	limits := server.Limits{
		Segments: files.segments, Clients: files.clients, Strangers: files.unauth, Accepted: files.accepted(), HTTP: files.http, HTTPReaders: files.readers,
		MemoryBytes: memoryLimit(),
	}
	hangUp := make(chan os.Signal, 1)
	if len(c.Watched) > 0 {
		signal.Notify(hangUp, syscall.SIGHUP)
	} else {
		defer endOnHangUp(log, stderr)()
	}
	d, err := server.Open(c, server.Options{Version: version.String(), Log: log, Limits: limits, Reload: hangUp})
	if err != nil {
		return err
	}
	defer func() {
		if !within(closeMax, d.Close) {
			log.Warn("a disk request has not finished: stopping without it")
		}
	}()
	if m.Ready != nil {
		m.Ready(d.ClientAddr(), d.AdminAddr())
	}
	ended := make(chan struct{})
	defer close(ended)
	go m.stopOnSignals(d, ended)
	if c.LocalNode {
		go stopWithInput(d)
	}
	defer notifySystemd(d, log)()
	if err := d.Run(context.Background()); err != nil {
		return err
	}
	log.Info("stopped")
	return nil
}

// endOnHangUp lets SIGHUP end the process, as it ends any program whose
// terminal is closed, but logs the reason first.
func endOnHangUp(log *slog.Logger, stderr *logWriter) (stop func()) {
	if signal.Ignored(syscall.SIGHUP) { // as under nohup
		return func() {}
	}
	hangUp := make(chan os.Signal, 1)
	signal.Notify(hangUp, syscall.SIGHUP)
	go func() {
		if _, ok := <-hangUp; !ok {
			return
		}
		signal.Ignore(syscall.SIGPIPE) // the log's reader may have ended too
		log.Error("ended by SIGHUP, because there are no users or TLS files to reload: to outlive a terminal, run as a service or under nohup")
		stderr.flush(closeMax)
		signal.Reset(syscall.SIGHUP)
		if self, err := os.FindProcess(os.Getpid()); err == nil {
			_ = self.Signal(syscall.SIGHUP) // a process may always signal itself
		}
	}()
	return func() {
		signal.Stop(hangUp)
		close(hangUp)
	}
}

// stopOnSignals calls Stop for each signal until ended is closed: the first
// call drains the broker, the second one ends it at once.
func (m Main) stopOnSignals(d *server.Server, ended <-chan struct{}) {
	var filter signalFilter
	for {
		select {
		case <-m.Signals:
			if filter.counts() {
				tellSystemd(daemon.SdNotifyStopping)
				d.Stop()
			}
		case <-ended:
			return
		}
	}
}

// signalFilter ignores a signal within 500 ms of the last one that counted,
// because timeout(1) sends each signal twice.
type signalFilter struct{ last time.Time }

func (f *signalFilter) counts() bool {
	if time.Since(f.last) < 500*time.Millisecond {
		return false
	}
	f.last = time.Now()
	return true
}

// closeMax limits how long a stopped broker waits for disk operations in
// flight. Abandoning them is safe, because nothing that they write was
// acknowledged.
const closeMax = time.Second

// within calls f and waits for its end, but not longer than limit. It reports
// whether f has ended.
func within(limit time.Duration, f func()) bool {
	done := make(chan struct{})
	go func() {
		f()
		close(done)
	}()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}

func newLogger(c *config.Config, w io.Writer) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.LogLevel)); err != nil {
		level = slog.LevelInfo
	}
	o := &slog.HandlerOptions{Level: level}
	if c.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(w, o))
	}
	return slog.New(slog.NewTextHandler(w, o))
}
