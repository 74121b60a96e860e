//go:build linux || darwin

package compat

import (
	"go/types"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: all that a script could rely on with a release still holds.
func TestInterface(t *testing.T) {
	testtime.Slow(t, "it builds and runs all programs")
	now := currentPrograms(t)
	t.Parallel()
	f := interfaceOf(t, root, now)
	forReleases(t, func(t *testing.T, r release) { holds(t, r.lines(t, interfaceRecord), f) })
}

// Goal: the command line of the release works against this broker, and this one
// against the broker of the release. Both are made of the client packages.
func TestAcrossReleases(t *testing.T) { againstReleases(t, testAcrossReleases) }

func testAcrossReleases(t *testing.T, r release, old, now programs) {
	want := slices.DeleteFunc(r.lines(t, interfaceRecord), func(l string) bool { return !strings.HasPrefix(l, sessionPrefix) })
	for name, c := range map[string]struct{ tool, daemon programs }{"old tool": {old, now}, "old broker": {now, old}} {
		t.Run(name, func(t *testing.T) {
			f := facts{}
			f.addSessions(c.tool.against(c.daemon.start(t, t.TempDir()).ready()), r.format)
			holds(t, want, f)
		})
	}
}

func holds(t *testing.T, want []string, f facts) {
	t.Helper()
	if lost := without(want, f.lines()); len(lost) > 0 {
		t.Errorf("this was so in the release, and scripts may rely on it:\n%s", strings.Join(lost, "\n"))
	}
}

// interfaceOf finds the facts of a tree and its programs.
func interfaceOf(t *testing.T, tree string, p programs) facts {
	f := facts{}
	for _, command := range []string{"mortarmq", "mortarmqd", "msgtrans", "sim", "sim farm"} {
		f.addHelp(t, p, command)
	}
	f.addAll("configuration", p.must(t, "mortarmqd --check-config"), `(?m)^(\w+)\t(.*)\tdefault`, "%s has the default %s")
	// A test of the tree holds this table to the keys that ask for nothing.
	var page string
	for _, name := range []string{"reference/configuration.md", "configuration.md", "operations.md"} { // its places, newest first
		page = filepath.Join(tree, "docs", name)
		if _, err := os.Stat(page); err == nil {
			break
		}
	}
	f.addAll("configuration", string(read(t, page)), "(?m)^\\| `(\\w+)` \\| `([^`]*)` \\| [-`]", "%s is accepted as %s")
	for _, line := range readLines(t, filepath.Join(tree, "node/op/testdata/ops.txt")) {
		f.add("op", "%s has the golden bytes %.16s", strings.Join(strings.Fields(line)[:2], " "), hash([]byte(line)))
	}
	f.addPlanWords(p.must(t, "sim --list-events"))
	for _, pkg := range load(t, tree) {
		if importable(pkg.Path()) {
			f.addTags(pkg)
		}
	}
	f.addSingleNode(t, p)
	f.addCluster(t, p)
	return f
}

var (
	flagLine    = regexp.MustCompile(`(?m)^ +(?:(-\w), )?(--[\w-]+)( \S)?.*?(?:\(default "?([^" ]*)"?\))?$`)
	columnsLine = regexp.MustCompile(`(?m)^(Columns(?: with [^:]+)?|With --[\w-]+): ([\w, ]+)\.$`)
	// As cobra lists commands, and as msgtrans does.
	commandLine = regexp.MustCompile(`(?m)^  (?:msgtrans )?([a-z][a-z-]*)  +\S`)
)

// addHelp adds the flags, columns and variables that the help of a command
// names, and goes on with the commands below it.
func (f facts) addHelp(t *testing.T, p programs, command string) {
	r := p.run(t, nil, "", command+" --help")
	f.add(command, "--help has exit code %d", r.code)
	help, _, _ := strings.Cut(r.out+r.said, "Global Flags:")
	for _, m := range flagLine.FindAllStringSubmatch(help, -1) {
		short, name, takesValue, fallback := m[1], m[2], m[3] != "", m[4]
		if takesValue {
			f.add(command, "%s takes a value", name)
		} else if name != "--help" {
			f.add(command, "%s is a switch", name)
		}
		if short != "" && name != "--help" {
			f.add(command, "%s is short for %s", short, name)
		}
		if fallback != "" && command != "mortarmqd" { // its defaults are those of the keys
			f.add(command, "%s has the default %s", name, fallback)
		}
	}
	for _, m := range columnsLine.FindAllStringSubmatch(help, -1) {
		for i, column := range strings.Split(m[2], ", ") {
			f.add(command, "%s: %02d is %s", strings.ToLower(m[1]), i+1, column)
		}
	}
	f.addAll(command, help, `(MORTARMQ_[A-Z_]+)`, "knows the variable %s")

	if _, list, ok := strings.Cut(help, "Available Commands:"); ok || command == "msgtrans" {
		if !ok {
			list = help
		}
		for _, m := range commandLine.FindAllStringSubmatch(list, -1) {
			f.addHelp(t, p, command+" "+m[1])
		}
	}
}

// addPlanWords adds the events of plans with their arguments, and the knobs.
func (f facts) addPlanWords(list string) {
	event := ""
	for _, m := range regexp.MustCompile(`(?m)^( {2}| {4})(\w+)(=?)`).FindAllStringSubmatch(list, -1) {
		switch indent, name := len(m[1]), m[2]; {
		case indent == 4:
			f.add("plan", "%s takes %s", event, name)
		case m[3] == "=":
			f.add("plan", "%s is a knob", name)
		default:
			event = name
			f.add("plan", "%s is an event", name)
		}
	}
}

// addTags adds the JSON keys of a package's types, which apidiff does not look
// at. So the record also has the keys that only a rare answer contains.
func (f facts) addTags(pkg *types.Package) {
	for _, name := range pkg.Scope().Names() {
		o := pkg.Scope().Lookup(name)
		s, ok := o.Type().Underlying().(*types.Struct)
		if !ok || !o.Exported() {
			continue
		}
		for i := range s.NumFields() {
			if tag, ok := reflect.StructTag(s.Tag(i)).Lookup("json"); ok {
				f.add("json "+strings.TrimPrefix(pkg.Path(), module+"/")+"."+name, "%s is %s", s.Field(i).Name(), tag)
			}
		}
	}
}
