//go:build linux || darwin

package manual

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// session is one sitting of a reader. In its script, {Heading 2} stands for the
// second block of commands under that heading. The commands in a table are one
// block. The rest of the script is what the page says in prose.
type session struct {
	name, page string
	needs      []string // programs that not every machine has
	script     string
	prints     []string // in this order
}

var sessions = []session{
	{name: "first screen", page: "README.md", needs: []string{"curl"}, script: `
		mortarmqd & serving
		{MortarMQ 1}`,
		prints: []string{"1\t1\t0\t0\t", `"deduplicated":false`, "resized photo 1", "resized photo 1"}},
	{name: "try it", page: "README.md", script: `
		{Try it 1} &
		serving
		{Try it 2}
		{Try it 4}
		{Install and test 1}
		{Install and test 3}
		{What else it does 1}
		mortarmq verify ~/mortarmq-backup`,
		prints: []string{"6\t6\t0\t0\t", " did job 6\n", "created\t3\n", "3\t3\t0\t0\t", "paid\n", "left\n", "held: seed 1", "retention_settled\t"}},
	{name: "job queues", page: "docs/guide/queues.md", script: `
		mortarmqd & serving
		{Job queues 1}
		{Retries 1}
		{Order 1}
		{Publishing a job once 1}
		{Watching a queue 1}`,
		prints: []string{"job 6 is done\n", "\tlive\tno such user: nobody", "anna opens\n", "anna pays\n", "anna leaves\n",
			"1\t1\t0\t0\t", "1\t1\t1\t0\t", "\tqueue\t1\t0\t0\t0\n"}},
	{name: "kill it", page: "README.md", script: `
		fails 'wait $BROKER'
		{Kill it 1}`,
		prints: []string{"all there, once\n"}},
}

// notRun says why a block is in no session.
var notRun = map[string]string{
	"README.md: Try it 3":           "it is output",
	"README.md: Try it 5":           "it is output",
	"README.md: Install and test 2": "it runs this test",
	"README.md: Use it from Go 1":   "it may need the network",
	"README.md: Use it from Go 2":   "it is Go: client/example_test.go",
	"README.md: Use it from Go 3":   "it is Go: broker/example_test.go",
	"README.md: Use it from Go 4":   "it is Go: broker/brokertest",
}

// edits are all that the test changes in a script, besides ports.
var edits = []struct {
	line *regexp.Regexp
	to   string
}{
	// A command gives up after 10 s. A loaded machine may need more to start.
	{regexp.MustCompile(`(?m)^\s*docs/cluster/cluster\.sh start.*$`), "$0; healthy"},
	{regexp.MustCompile(`(?m)^mortarmqd .*& BROKER=\$!$`), "$0; serving"},
}

var reference = regexp.MustCompile(`\{([A-Z][^{}]* \d+)\}`)

// Goal: the commands of the manual work as they stand.
func TestCommands(t *testing.T) {
	testtime.Slow(t, "it runs the commands of the manual")
	if testing.Short() {
		t.Skip("it builds the programs and starts clusters")
	}
	for _, s := range sessions {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			need(t, s.needs...)
			page := blocksOf(t, s.page)
			script := reference.ReplaceAllStringFunc(regexp.MustCompile(`(?m)^\t+`).ReplaceAllString(s.script, ""), func(ref string) string {
				block, ok := page[strings.Trim(ref, "{}")]
				if !ok {
					t.Fatalf("%s has no block %s", s.page, ref)
				}
				return block
			})
			for _, e := range edits {
				script = e.line.ReplaceAllString(script, e.to)
			}
			printsInOrder(t, bash(t, script), s.prints)
		})
	}
}

// Goal: no block of these pages is left out without a reason.
func TestEveryBlockRuns(t *testing.T) {
	scripts := map[string]string{}
	for _, s := range sessions {
		scripts[s.page] += s.script
	}
	excused := 0
	for page, script := range scripts {
		for name, block := range blocksOf(t, page) {
			if notRun[page+": "+name] != "" {
				excused++
			} else if !strings.Contains(script, "{"+name+"}") {
				t.Errorf("%s: add {%s} to a session, or to notRun:\n%s", page, name, block)
			}
		}
	}
	if excused != len(notRun) {
		t.Error("notRun names a block that is gone")
	}
}

var commandCell = regexp.MustCompile("^\\|.*\\| `(mortarmq [^`]*)` \\|$")

// blocksOf returns the indented blocks of a page, and the commands in the
// last column of a table, by heading and number.
func blocksOf(t *testing.T, page string) map[string]string {
	blocks := map[string]string{}
	heading, number := "", 0
	open := false // the last block may go on
	for line := range strings.SplitSeq(read(t, filepath.Join(root, page)), "\n") {
		command, ok := strings.CutPrefix(line, "    ")
		if cell := commandCell.FindStringSubmatch(line); cell != nil {
			command, ok = cell[1], true
		}
		switch {
		case ok && open:
			blocks[fmt.Sprint(heading, " ", number)] += "\n" + command
		case ok:
			number++
			open = true
			blocks[fmt.Sprint(heading, " ", number)] = command
		case strings.HasPrefix(line, "#"):
			heading = strings.TrimLeft(line, "# ")
			number, open = 0, false
		case line != "" && line[0] != '|':
			open = false
		}
	}
	return blocks
}
