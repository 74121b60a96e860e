package main

import (
	"strings"
	"testing"
)

// Goal: --enumerate says whether a bound left something out, and refuses flags
// that would do nothing.
func TestEnumerate(t *testing.T) {
	file := write(t, "mortarmq-plan 2\nseed 1\nend 500us\ntopic t 1\n")
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"--enumerate", 0, "held: neither"},
		{"--enumerate --effects 1", 0, "held, but not complete"},
		{"--enumerate --states 1", 0, "cut short: node 1, effect 1 "},
		{"--enumerate --states 0", 2, "must be 1 to"},
		{"--enumerate --trace", 2, "takes only"},
		{"--states 5", 2, "need --enumerate"},
	} {
		if code, out := command(t, append(strings.Fields(c.args), "--replay", file)...); code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("%s: exit code %d: %s", c.args, code, out)
		}
	}
}

// Goal: --enumerate names a state of the plan at which the power never fails.
func TestStateAfterLastPowerLoss(t *testing.T) {
	for end, isLate := range map[string]bool{"500us": true, "2s": false} {
		file := write(t, "mortarmq-plan 2\nreach node.checkpoint\nend "+end+"\nknob checkpoint_every 1s\ntopic t 1\n")
		code, out := command(t, "--enumerate", "--effects", "1", "--states", "1", "--replay", file)
		if code != 0 || strings.Contains(out, "reaches node.checkpoint only after") != isLate {
			t.Errorf("end %s: exit code %d: %s", end, code, out)
		}
	}
}
