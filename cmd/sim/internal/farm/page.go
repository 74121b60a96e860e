package farm

import (
	"bytes"
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/sim/plan"
)

//go:embed page.html
var pageText string

var pageTemplate = template.Must(template.New("page").Parse(pageText))

// Summary describes the campaign in one line.
func (s *State) Summary() string {
	return fmt.Sprintf("%d seeds and %d mutants in %.1f minutes: %d failed in %d ways, %d not mended; %d refused as required; %d events, %.1f simulated hours",
		s.Seeds.Runs, s.Mutants.Runs, s.Seconds/60, s.Seeds.Failed+s.Mutants.Failed, len(s.Failures), s.Unmended(),
		s.Seeds.Refused+s.Mutants.Refused, s.Seeds.Events+s.Mutants.Events, (s.Seeds.SimulatedSeconds+s.Mutants.SimulatedSeconds)/3600)
}

// page returns the summary page.
func (s *State) page() ([]byte, error) {
	states := slices.AppendSeq(slices.Collect(maps.Keys(s.Seeds.Reached)), maps.Keys(s.Mutants.Reached))
	slices.SortFunc(states, func(a, b string) int {
		return cmp.Or(cmp.Compare(s.Seeds.Reached[a], s.Seeds.Reached[b]), cmp.Compare(a, b))
	})
	var b bytes.Buffer
	err := pageTemplate.Execute(&b, struct {
		*State
		States []string
		Kinds  []*plan.Kind
	}{s, slices.Compact(states), plan.Kinds()})
	return b.Bytes(), err
}
