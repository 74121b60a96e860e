//go:build faults

package sim_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/sim"
)

// pageFile ends with a table that has a row for each planted bug.
const pageFile = "../docs/planted.md"

// pageRule is the line above the rows.
const pageRule = "|---|---|---|---|---|---|---|\n"

var pageLock sync.Mutex

// row has the bug, its nodes, the properties, median and worst seeds, and the
// events and seconds of shrinking. A cell that was not measured is empty.
type row [7]string

func newRow(b sim.Bug) row {
	if b.NeedsCluster() {
		return row{b.Name, "3"}
	}
	return row{b.Name, "1"}
}

// scenarioRow is the row of a bug that random plans do not reach.
func scenarioRow(b sim.Bug, scenario string) row {
	return row{b.Name, newRow(b)[1], fmt.Sprintf("%s (`scenarios/%s.txt`)", b.Property, scenario), "-", "-", "-", "-"}
}

// measuredRow sums up the searches from all starts.
func measuredRow(b sim.Bug, catches []catch) row {
	r := newRow(b)
	var took []int
	var properties []string
	for _, c := range catches {
		took, properties = append(took, c.Took), append(properties, c.Property)
		if c.ShrinkRuns > 0 {
			r[5], r[6] = strconv.Itoa(c.Events), fmt.Sprintf("%.1f", c.ShrinkSeconds)
		}
	}
	slices.Sort(took)
	slices.Sort(properties)
	seeds := func(n int) string {
		if n > caughtWithin {
			return fmt.Sprint("over ", caughtWithin)
		}
		return strconv.Itoa(n)
	}
	r[2], r[3], r[4] = strings.Join(slices.Compact(properties), ", "), seeds(took[len(took)/2]), seeds(took[len(took)-1])
	return r
}

// writeTo puts the row into a page, in the order of the names. Its empty cells
// and the other rows stay as they are, but rows of bugs that are gone go.
func (r row) writeTo(t *testing.T, file string) {
	pageLock.Lock()
	defer pageLock.Unlock()
	text, err := os.ReadFile(file)
	head, table, found := strings.Cut(string(text), pageRule)
	if !found {
		t.Fatalf("%s has no table: %v", file, err)
	}
	cells := slices.Repeat([]string{"-"}, len(r))
	var lines []string
	for line := range strings.Lines(table) {
		old := strings.Split(strings.Trim(line, "| \n"), " | ")
		if old[0] == r[0] {
			copy(cells, old)
		} else if slices.ContainsFunc(sim.Planted(), func(b sim.Bug) bool { return b.Name == old[0] }) {
			lines = append(lines, line)
		}
	}
	for i, cell := range r {
		if cell != "" {
			cells[i] = cell
		}
	}
	lines = append(lines, "| "+strings.Join(cells, " | ")+" |\n")
	slices.Sort(lines)
	if err := replaceFile(file, head+pageRule+strings.Join(lines, "")); err != nil {
		t.Fatal(err)
	}
}

// replaceFile leaves the old text or the new one, whenever the process dies.
func replaceFile(file, text string) error {
	if err := os.WriteFile(file+".new", []byte(text), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

// Goal: a row changes only what was measured, and shows a search that failed.
func TestPlantedPage(t *testing.T) {
	const head = "text\n" + pageRule + "| ack_before_sync | 1 | durable | 1 | 1 | 2 | 0.5 |\n"
	file := filepath.Join(t.TempDir(), "page.md")
	if err := replaceFile(file, head+"| gone | 1 | x | 1 | 1 | - | - |\n| redrive_twice | 1 | x | 1 | 1 | 4 | 9.0 |\n"); err != nil {
		t.Fatal(err)
	}
	measuredRow(sim.Bug{Name: "redrive_twice"}, []catch{{Took: 7, Property: "a"}, notCaught, {Took: 3, Property: "a"}}).writeTo(t, file)
	measuredRow(sim.Bug{Name: "cut_below_commit"}, []catch{{Took: 2, Property: "b", Events: 5, ShrinkRuns: 9, ShrinkSeconds: 3}}).writeTo(t, file)
	want := head + "| cut_below_commit | 3 | b | 2 | 2 | 5 | 3.0 |\n| redrive_twice | 1 | a, nothing | 7 | over 1000 | 4 | 9.0 |\n"
	if got, err := os.ReadFile(file); string(got) != want {
		t.Errorf("%v:\n%s", err, got)
	}
}
