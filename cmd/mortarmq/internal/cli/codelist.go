package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// codeList is a flag with exit codes or HTTP statuses, such as 400,410-422. It
// may be repeated.
type codeList struct {
	lowest, highest int
	example         string
	codes           []int
}

func (l *codeList) Set(text string) error {
	for item := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(strings.TrimSpace(item), "-")
		if class, isClass := strings.CutSuffix(strings.ToLower(from), "xx"); isClass && !isRange {
			from, to = class+"00", class+"99"
		} else if !isRange {
			to = from
		}
		// What is no number becomes 0, which is out of range.
		first, _ := strconv.Atoi(from)
		last, _ := strconv.Atoi(to)
		if first < l.lowest || last > l.highest || first > last {
			return fmt.Errorf("expected numbers or ranges from %d to %d, as in %s", l.lowest, l.highest, l.example)
		}
		for code := first; code <= last; code++ {
			l.codes = append(l.codes, code)
		}
	}
	return nil
}

func (l *codeList) String() string { return strings.Trim(fmt.Sprint(l.codes), "[]") }

func (l *codeList) Type() string { return "codes" }

func (l *codeList) has(code int) bool { return slices.Contains(l.codes, code) }

func (l *codeList) isSet() bool { return len(l.codes) > 0 }
