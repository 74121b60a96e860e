//go:build linux || darwin

package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/sim/report"
)

var failoverReport = flag.String("failover.report", "", "TestFailover writes its run into this HTML file; a failure always writes one")

// injectedFault is a fault of TestFailover.
type injectedFault struct {
	lane, name string
	from, to   checker.Time
}

func nodeLane(i int) string { return fmt.Sprint("node", i+1) }

// noteFault notes that a fault begins. The result notes its end.
func (l *load) noteFault(name string, leader, follower int) (healed func()) {
	lane := report.World
	switch {
	case strings.Contains(name, "leader"):
		lane = nodeLane(leader)
	case strings.HasSuffix(name, "follower"), strings.HasSuffix(name, "link"):
		lane = nodeLane(follower)
	}
	l.faults = append(l.faults, injectedFault{lane, name, l.now(), checker.Forever})
	return func() { l.faults[len(l.faults)-1].to = l.now() }
}

// writeReport writes the report, if the test has failed or the flag asks for
// it.
func (l *load) writeReport() {
	t, path := l.c.t, *failoverReport
	if path == "" {
		if !t.Failed() {
			return
		}
		path = filepath.Join(os.TempDir(), fmt.Sprintf("mortarmq-failover-%d.html", os.Getpid()))
	}
	l.Lock()
	defer l.Unlock()
	end := l.now()
	focus := end
	if len(l.findings) > 0 && l.findings[0].At > 0 {
		focus = min(end, l.findings[0].At)
	}
	r := report.New(focus, l.findings...)
	r.Title, r.Verdict, r.End = t.Name(), "held", end
	if t.Failed() {
		r.Verdict = "broke"
	}
	for _, f := range l.faults {
		r.Add(report.Fault, f.lane, f.from, f.to, f.name)
	}
	for _, p := range l.c.lives {
		l.addLife(r, p)
	}
	r.AddHistory(&l.History, func(_ int, group string) string { return group })
	if err := r.WriteFile(path); err != nil {
		t.Fatal(err)
	}
	t.Log("report:", path)
}

// loggedRoles are the lines of a log that tell a node's role.
var loggedRoles = map[string]*regexp.Regexp{
	"leader, epoch $1":   regexp.MustCompile(`^serving: leader epoch (\d+).*`),
	"follower, epoch $1": regexp.MustCompile(`^following node \d+, leader epoch (\d+).*`),
	"no leader":          regexp.MustCompile(`^(recovered:|leader epoch \d+ of this node has ended).*`),
}

// addLife adds the log and the roles of a process.
func (l *load) addLife(r *report.Report, p *process) {
	for text := range strings.Lines(p.startLog + p.laterLog.String()) {
		var line struct {
			Time time.Time
			Msg  string
		}
		if json.Unmarshal([]byte(text), &line) != nil {
			continue // a stack, which the test prints
		}
		at := checker.Time(line.Time.Sub(l.begin))
		r.Add(report.Log, nodeLane(p.node), at, 0, line.Msg)
		for role, logged := range loggedRoles {
			if logged.MatchString(line.Msg) {
				r.Set(report.Role, nodeLane(p.node), at, logged.ReplaceAllString(line.Msg, role))
			}
		}
	}
	if !p.endedAt.IsZero() {
		r.Set(report.Role, nodeLane(p.node), checker.Time(p.endedAt.Sub(l.begin)), "down")
	}
}
