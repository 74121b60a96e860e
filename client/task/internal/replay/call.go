package replay

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Call is one call of a workflow.
type Call struct {
	Name string
	Kind string // api.CallStep or one of its kin
}

// The ends of a run, which are new as a new step is.
var (
	Return  = Call{Kind: "return"}
	Restart = Call{Kind: "restart"}
)

// String names the call in a message.
func (c Call) String() string {
	switch c.Kind {
	case api.CallStep, api.CallWait:
		return fmt.Sprintf("%s %q", c.Kind, c.Name)
	case api.CallStart, api.CallResult, api.CallCancel:
		return fmt.Sprintf("the %s of %q", c.Kind, c.Name)
	}
	return "to " + c.Kind
}

// listedMax bounds the names in one message.
const listedMax = 20

// List names calls in a message. The calls of a child share one name.
func List(calls []Call) string {
	var names []string
	for _, c := range calls {
		if name := strconv.Quote(c.Name); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) > listedMax {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:listedMax], ", "), len(names)-listedMax)
	}
	return strings.Join(names, ", ")
}

// Suspends reports whether the call runs alone, because it may suspend the job.
func (c Call) Suspends() bool { return c.Kind == api.CallWait || c.Kind == api.CallResult }

// Steps returns all that a page has: the saved ones, and then those whose
// function has failed or only begun.
func Steps(page *api.Steps) []*api.Step {
	steps := make([]*api.Step, 0, len(page.Items)+len(page.Failures)+len(page.Begun))
	for _, list := range [...][]api.Step{page.Items, page.Failures, page.Begun} {
		for i := range list {
			steps = append(steps, &list[i])
		}
	}
	return steps
}
