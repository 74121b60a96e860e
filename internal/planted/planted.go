// Package planted reads the planted bugs: deliberate mistakes that prove that
// the simulator and the tests can find such mistakes.
//
// The source holds none of them. Each is a file NAME.txt in sim/planted, and
// package overlay applies their edits when a program is built.
//
// # The file of a bug
//
//	a node votes for a shorter log
//
//	property: promise
//	nodes: 3
//	scenarios: planted_replica_vote_for_shorter_log
//
//	in node/replica notBehind
//	- m.Last.Number >= r.last.Number
//	+ m.Last.Number >= r.last.Number || fault.On("replica_vote_for_shorter_log")
//
// The first line says what goes wrong. A line that begins with # is a comment.
// The fields are those of Bug, and each may be left out.
//
// A line "in DIRECTORY NAME" begins an edit of the function, method or type
// NAME in that package. Without NAME it is an edit of the whole package. The
// lines below it are as in a diff: "-" is old text, "+" is new text, and a line
// that begins with a space is in both. They need not be whole lines of the
// source. White space and comments are ignored in the search, and the old text
// must occur exactly once. An edit without old text adds declarations.
//
// All bugs are in one build, so new text must change nothing unless fault.On
// says so. Package fault is imported where it is needed. For any other package
// an edit has a line such as
//
//	import slices
//
// Several bugs may edit one line, provided that each only adds text, before the
// old text, after it or at one place inside. Put parentheses around a condition
// that another bug extends too.
package planted

import (
	"errors"
	"fmt"
	"strings"
)

// Dir has the files of the bugs. It is relative to the root of the module.
const Dir = "sim/planted"

// Built has the names of the bugs whose edits are in this program. The overlay
// sets it, so it is nil in a program that was built without one.
var Built []string

// Bug is the content of one file.
type Bug struct {
	Name string // of the file, without ".txt"
	What string // the first line

	// Property is the simulator's property that must catch the bug. Without
	// one, the bug is only for its scenarios or the tests of its package.
	Property string
	// Also has the properties that may break first, for the same reason.
	Also []string
	// Cluster ("nodes: 3") says that only a cluster shows the bug.
	Cluster bool
	// NoSeeds ("seeds: none") says that random plans do not reach the bug.
	NoSeeds bool
	// Scenarios names the files in scenarios/ that must break with the bug.
	Scenarios []string

	Edits []Edit
}

// Edit replaces one piece of source text.
type Edit struct {
	Line     int    // in the file of the bug
	Package  string // directory, relative to the root of the module
	Decl     string // the function, method or type to search, or "" for all
	Old, New string
	Imports  []string
}

// File returns the path of the bug's file from the root of the module.
func (b *Bug) File() string { return Dir + "/" + b.Name + ".txt" }

// Parse reads the file of the bug called name.
func Parse(name, text string) (Bug, error) {
	b := Bug{Name: name}
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimRight(line, " \t\r")
		var err error
		switch {
		case line == "" || line[0] == '#':
		case b.What == "":
			b.What = line
		case strings.HasPrefix(line, "in "):
			dir, decl, _ := strings.Cut(strings.TrimSpace(line[len("in "):]), " ")
			b.Edits = append(b.Edits, Edit{Line: i + 1, Package: dir, Decl: strings.TrimSpace(decl)})
		case len(b.Edits) == 0:
			err = b.parseField(line)
		default:
			err = b.Edits[len(b.Edits)-1].parseLine(line)
		}
		if err != nil {
			return b, fmt.Errorf("%s:%d: %w", b.File(), i+1, err)
		}
	}
	if b.What == "" {
		return b, fmt.Errorf("%s: the first line must say what goes wrong", b.File())
	}
	return b, nil
}

func (b *Bug) parseField(line string) error {
	key, value, _ := strings.Cut(line, ":")
	value = strings.TrimSpace(value)
	switch key {
	case "property":
		b.Property = value
	case "also":
		b.Also = strings.Fields(value)
	case "scenarios":
		b.Scenarios = strings.Fields(value)
	case "nodes":
		if value != "1" && value != "3" {
			return fmt.Errorf("nodes is 1 or 3, not %q", value)
		}
		b.Cluster = value == "3"
	case "seeds":
		if value != "none" {
			return fmt.Errorf(`seeds can only be "none", not %q: keep the plan as a scenario`, value)
		}
		b.NoSeeds = true
	default:
		return fmt.Errorf("%q is no field (property, also, nodes, seeds, scenarios), and an edit begins with \"in DIRECTORY NAME\"", key)
	}
	return nil
}

func (e *Edit) parseLine(line string) error {
	if path, ok := strings.CutPrefix(line, "import "); ok {
		e.Imports = append(e.Imports, strings.Trim(path, ` "`))
		return nil
	}
	text := line[1:] + "\n"
	switch line[0] {
	case '-':
		e.Old += text
	case '+':
		e.New += text
	case ' ', '\t':
		e.Old += text
		e.New += text
	default:
		return errors.New(`a line of an edit begins with "-", "+", a space or "import"`)
	}
	return nil
}
