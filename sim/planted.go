package sim

import (
	"embed"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/sim/planted"
)

// bugFiles has one file for each planted bug. Package planted defines the
// format of the files.
//
//go:embed planted/*.txt
var bugFiles embed.FS

// Bug is a planted bug: a deliberate mistake in the broker or in the client
// library, which the simulator must catch. Its edits of the source are in
// sim/planted/NAME.txt.
type Bug struct {
	Name     string
	Property string   // the property whose check should catch the bug
	Also     []string // other properties that the same bug may violate first
	What     string
}

// Planted returns the planted bugs, in the order of their names.
func Planted() []Bug {
	entries, _ := bugFiles.ReadDir("planted") // the directory is embedded, so this cannot fail
	var bugs []Bug
	for _, entry := range entries {
		if b, ok := readBug(strings.TrimSuffix(entry.Name(), ".txt")); ok {
			bugs = append(bugs, Bug{Name: b.Name, Property: b.Property, Also: b.Also, What: b.What})
		}
	}
	return bugs
}

// readBug reads the file of a bug. It returns false if there is none, or if the
// bug is not for the simulator.
func readBug(name string) (planted.Bug, bool) {
	text, err := bugFiles.ReadFile("planted/" + name + ".txt")
	if err != nil {
		return planted.Bug{}, false
	}
	b, err := planted.Parse(name, string(text))
	if err != nil {
		panic(err)
	}
	return b, b.Property != ""
}

// Plant switches a planted bug on for the rest of the process. It returns an
// error if the bug is unknown, or cannot be switched on in this binary.
//
// The binary must contain the bug's edits. Build it in a checkout, with
//
//	-tags faults -overlay "$(go run ./sim/planted/mkoverlay)"
func Plant(name string) error {
	_, exists := readBug(name)
	switch {
	case !exists:
		return fmt.Errorf("there is no planted bug %q: see --list-planted", name)
	case !fault.Enabled:
		return fmt.Errorf("this binary holds no planted bugs: go run -tags faults ./cmd/sim --planted %s --seeds 1..1000", name)
	case !slices.Contains(planted.Built, name):
		return fmt.Errorf(`this binary lacks the edits of %s: build it with -overlay "$(go run ./sim/planted/mkoverlay)"`, name)
	}
	return plant(name)
}
