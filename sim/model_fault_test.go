package sim

import (
	"testing"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// Goal: an exit is waived by what ended the node, and only where a fault that
// has happened can do that.
func TestExitWaived(t *testing.T) {
	exits := map[string]node.Exit{
		"failed request": {Failed: true, Err: disk.ErrIO},
		"no descriptor":  {Failed: true, Err: disk.ErrTooManyFiles},
		"damage":         {Failed: true, Damage: true},
		"missing file":   {Failed: true, Err: disk.ErrNotExist},
		"something else": {Failed: true},
		"no space":       {Failed: true, Err: disk.ErrNoSpace},
	}
	rot := &plan.Kind{Name: "bit_rot", Beyond: true}
	for _, c := range []struct {
		name   string
		model  faultModel
		waived []string
	}{
		{"no fault", faultModel{}, nil},
		{"a sync that fails", faultModel{requestFailed: true}, []string{"failed request"}},
		{"a sync without space", faultModel{requestFailed: true}, []string{"failed request", "no space"}},
		{"rot", faultModel{beyond: rot}, []string{"failed request", "damage"}},
		{"rot in a segment", faultModel{beyond: rot, onlySegments: true}, []string{"failed request"}},
		{"a lost file", faultModel{beyond: rot, fileGone: true}, []string{"failed request", "damage", "missing file"}},
	} {
		want := map[string]bool{}
		for _, exit := range c.waived {
			want[exit] = true
		}
		n := &simNode{syncLackedSpace: want["no space"]}
		for name, exit := range exits {
			if got := c.model.waivesExit(n, &exit); got != want[name] {
				t.Errorf("after %s: an exit over %s is excused: %v", c.name, name, got)
			}
		}
	}
}
