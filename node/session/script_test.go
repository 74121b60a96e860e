package session

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/access"
)

// script runs one file of dialogues. A block is some lines, a line of dashes
// and what the clients were sent. A line is a turn, together with the turns
// that follow from it; a line that ends in "+" shares the turn of the next
// line.
//
// A line that begins with the name of a client is a request of that client.
// Every other line is one of commands.
type script struct {
	t       *testing.T
	w       *world
	clients map[string]*client
	order   []string // names of the clients, in the order in which they connected
	next    net.ConnID
	users   []access.User
	said    []string // what commands print
}

// Goal: dialogues that cover each rule of the protocol, and each code that a
// single node can answer with. -rewrite writes the answers into testdata.
func TestDialogues(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no dialogues", err)
	}
	for _, f := range files {
		t.Run(strings.TrimSuffix(filepath.Base(f), ".txt"), func(t *testing.T) {
			s := &script{clients: map[string]*client{}}
			datadriven.RunTest(t, f, s.block)
		})
	}
}

// block runs the lines of one block and returns what was answered.
func (s *script) block(t *testing.T, d *datadriven.TestData) string {
	s.t = t
	lines := []command{newCommand(d.Cmd, d.CmdArgs)}
	for _, text := range strings.Split(d.Input, "\n") {
		name, args, err := datadriven.ParseLine(text)
		if err != nil {
			d.Fatalf(t, "%v", err)
		}
		if name != "" {
			lines = append(lines, newCommand(name, args))
		}
	}
	for _, c := range lines {
		more := c.cutFlag("+")
		s.line(c)
		if !more {
			s.finish()
		}
	}
	return strings.Join(s.answers(), "\n")
}

// line runs one line.
func (s *script) line(a command) {
	if c, ok := s.clients[a.name]; ok {
		s.request(c, a.rest())
		return
	}
	run, ok := commands[a.name]
	if !ok {
		s.t.Fatalf("there is no client and no command %q", a.name)
	}
	run(s, a)
}

// finish ends the turn and lets the clients read what they were sent.
func (s *script) finish() {
	s.w.endTurn()
	for _, name := range s.order {
		c := s.clients[name]
		for _, f := range c.take() {
			c.learn(f)
			c.got = append(c.got, f)
		}
	}
}

// say prints a line among the answers.
func (s *script) say(format string, args ...any) {
	s.said = append(s.said, fmt.Sprintf(format, args...))
}

// answers returns what commands printed and what each client was sent since the
// last call, by client in the order in which they connected.
func (s *script) answers() []string {
	out := s.said
	s.said = nil
	for _, name := range s.order {
		c := s.clients[name]
		out = append(out, c.answers()...)
		if c.closed && c.subs != nil {
			out = append(out, name+" closed")
			c.subs = nil
		}
		if c.aborted {
			out = append(out, name+" aborted")
			c.aborted = false
		}
	}
	return out
}

// answers returns the frames that the client was sent since the last call, with
// equal neighbours as one line.
func (c *client) answers() []string {
	var out []string
	count := 0
	for i, f := range c.got {
		text := show(f)
		count++
		if i+1 < len(c.got) && show(c.got[i+1]) == text {
			continue
		}
		if count > 1 {
			text += fmt.Sprintf(" (x%d)", count)
		}
		out = append(out, c.name+"< "+text)
		count = 0
	}
	c.got = nil
	return out
}
