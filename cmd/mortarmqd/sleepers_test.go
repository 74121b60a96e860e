//go:build linux || darwin

package main

import (
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/wire/api"
)

var sleepersDir = flag.String("voters.clients", "", "testdata/sleepers with the last release's libraries (.ci/clients voters); default: only this tree's Go")

// sleepers is the load of testdata/sleepers, and a backup job. Each workflow
// saves a step, sleeps for a second and saves another. Every tenth then sleeps
// until the test ends.
type sleepers struct {
	*fleet
	apps      []*sleeperApp
	counter   *program // publishes 0, 1, 2 ... to the topic t
	backup    *program
	backupDir string
}

// sleeperApp is the application in one language.
type sleeperApp struct {
	queue             string
	command           []string
	publisher, worker *program
}

func (f *fleet) startSleepers(pause time.Duration) *sleepers {
	s := &sleepers{fleet: f, backupDir: f.TempDir()}
	if dir := *sleepersDir; dir != "" {
		s.apps = []*sleeperApp{
			{queue: "go", command: []string{filepath.Join(dir, "sleepers")}},
			{queue: "python", command: []string{"python", filepath.Join(dir, "sleepers.py")}},
			{queue: "typescript", command: []string{"node", filepath.Join(dir, "sleepers.mjs")}},
		}
	} else {
		s.apps = []*sleeperApp{{queue: "go", command: []string{buildProgram(f.T, "./testdata/sleepers")}}}
	}
	for _, app := range s.apps {
		app.worker = f.background(append(app.command, "work")...)
		app.publisher = f.background(append(app.command, "publish", fmt.Sprint(pause.Milliseconds()))...)
	}
	s.counter = f.background(s.apps[0].command[0], "count", fmt.Sprint(pause.Milliseconds()/10))
	s.backup = f.background(f.tool, "backup", s.backupDir, "--every", "2s")
	for _, app := range s.apps {
		s.await(app.worker, "a sleeping workflow", func(out string) bool { return strings.Contains(out, "told 0 second") })
	}
	return s
}

func (s *sleepers) publishers() []*program {
	all := []*program{s.counter}
	for _, app := range s.apps {
		all = append(all, app.publisher)
	}
	return all
}

// gapsDuring runs a change, and waits until all publishers go on. It returns
// the longest time between two acknowledgements of each.
func (s *sleepers) gapsDuring(change func()) (gaps []time.Duration) {
	s.Helper()
	before := map[*program]int{}
	for _, p := range s.publishers() {
		before[p] = p.lines()
	}
	change()
	after := map[*program]int{}
	for _, p := range s.publishers() {
		after[p] = p.lines()
	}
	for _, p := range s.publishers() {
		s.await(p, "more publishes", func(string) bool { return p.lines() >= after[p]+2 })
	}
	for _, p := range s.publishers() {
		gaps = append(gaps, longestPublishGap(p.wholeLines()[max(before[p]-1, 0):]))
	}
	return gaps
}

func longestPublishGap(lines []string) time.Duration {
	var gap, last int64
	for _, line := range lines {
		at := must(strconv.ParseInt(strings.Fields(line)[2], 10, 64))
		if last != 0 {
			gap = max(gap, at-last)
		}
		last = at
	}
	return time.Duration(gap) * time.Millisecond
}

// finish ends the load on a single node, and judges it. Then it replaces that
// node by its last backup, where the sleeping workflows must finish as well.
func (s *sleepers) finish() {
	for _, p := range s.publishers() {
		p.kill()
	}
	for _, app := range s.apps {
		s.awaitEach(app, 1, "told %d second ")
	}
	taken := s.backup.lines()
	s.await(s.backup, "a backup of everything", func(string) bool { return s.backup.lines() >= taken+2 })
	s.backup.kill()
	s.Logf("%d messages, %d backups, and %d that were tried again", s.counter.lines(), s.backup.lines(), strings.Count(s.backup.stderr.String(), "tried again"))

	s.checkCount()
	diaries := map[*sleeperApp][]string{}
	for _, app := range s.apps {
		s.wake(app)
		s.awaitEach(app, 1, "done %d\n")
		app.worker.kill()
		diaries[app] = app.worker.wholeLines()
	}

	id := s.voters[0]
	s.wipe(id)
	s.mortarmq("restore", s.backupDir, s.nodes[id].dir, "--node-id", fmt.Sprint(id))
	s.bootAlone(id)
	s.checkCount()
	for _, app := range s.apps {
		app.worker = s.background(append(app.command, "work")...)
		s.wake(app)
		s.awaitEach(app, 10, "done %d\n")
		s.checkSteps(app, slices.Concat(diaries[app], app.worker.wholeLines()))
	}
}

// awaitEach waits for a worker's line about every stride-th workflow.
func (s *sleepers) awaitEach(app *sleeperApp, stride int, format string) {
	s.Helper()
	for n := 0; n < app.publisher.lines(); n += stride {
		line := fmt.Sprintf(format, n)
		s.await(app.worker, line, func(out string) bool { return strings.Contains(out, line) })
	}
}

func (s *sleepers) wake(app *sleeperApp) {
	c := newWorkshop(s.T, s.clientAddrs()...).dial()
	defer c.Close()
	for n := 0; n < app.publisher.lines(); n += 10 {
		_, err := c.SignalJob(s.Context(), app.queue, "", api.Signal{Name: "wake", Value: []byte("true")}, client.JobOptions{Name: fmt.Sprint(n)})
		s.check(err)
	}
}

// checkCount wants each acknowledged number once, and in order.
func (s *sleepers) checkCount() {
	records := slices.Concat(s.nodes[s.voters[0]].log("t")...)
	if len(records) < s.counter.lines() {
		s.Fatalf("the log has %d of %d messages", len(records), s.counter.lines())
	}
	for n, r := range records {
		if _, value, err := r.Bytes(); err != nil || string(value) != fmt.Sprint(n) {
			s.Fatalf("message %d is %q: %v", n, value, err)
		}
	}
}

// checkSteps fails if a step has run, or has had another value, after a worker
// was told its value.
func (s *sleepers) checkSteps(app *sleeperApp, diary []string) {
	saved, runs := map[[2]string]string{}, 0
	published := app.publisher.lines()
	for _, line := range diary {
		words := strings.Fields(line)
		// The backup may lack the steps of a publish that the kill cut off.
		if words[0] == "done" || must(strconv.Atoi(words[1])) >= published {
			continue
		}
		step := [2]string(words[1:3])
		token, isSaved := saved[step]
		switch {
		case words[0] == "ran" && isSaved:
			s.Errorf("%s: the saved step %v ran again", app.queue, step)
		case words[0] == "ran":
			runs++
		case isSaved && token != words[3]:
			s.Errorf("%s: the step %v has changed its value", app.queue, step)
		default:
			saved[step] = words[3]
		}
	}
	s.Logf("%s: %d workflows, %d saved steps, %d runs that were not saved", app.queue, published, len(saved), runs-len(saved))
}

// program is a client or a command that runs beside a test.
type program struct {
	cmd            *exec.Cmd
	stdout, stderr testkit.Buffer
	ended          chan struct{}
}

func (p *program) lines() int { return strings.Count(p.stdout.String(), "\n") }

func (p *program) wholeLines() []string {
	lines := strings.Split(p.stdout.String(), "\n")
	return lines[:len(lines)-1]
}

func (p *program) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// wait returns an error with the program's words unless it ends with 0.
func (p *program) wait() error {
	<-p.ended
	if p.cmd.ProcessState.Success() {
		return nil
	}
	return fmt.Errorf("%v: %v: %s", p.cmd.Args[1:], p.cmd.ProcessState, p.stderr.String())
}

func (p *program) kill() {
	p.cmd.Process.Kill()
	<-p.ended
}
