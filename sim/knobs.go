package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// knobs caches the plan's knobs that a run reads in every turn or for every
// message. Looking them up by name would be too slow.
type knobs struct {
	lease, pollWaitMax           clock.Duration
	turnDelayMin, turnDelayMax   int64
	partialTurns                 int // permille
	attempts                     int64
	groupsBytes, outputBytes     int64
	journalCapBytes              int64
	upgrades                     bool // the nodes begin with an older binary
	formatVersion                uint8
	electionTimeout, restartWait clock.Duration
}

func knobsOf(p *plan.Plan) knobs {
	return knobs{
		lease: p.Span("lease"), pollWaitMax: p.Span("poll_wait_max"),
		electionTimeout: p.Span("election_timeout"), restartWait: p.Span("restart_wait"),
		turnDelayMin: p.Knob("turn_delay_min"), turnDelayMax: p.Knob("turn_delay_max"),
		partialTurns: int(p.Knob("partial_turns")),
		attempts:     p.Knob("attempts"),
		groupsBytes:  p.Knob("groups_bytes"), outputBytes: p.Knob("output_bytes"),
		journalCapBytes: p.Knob("journal_cap_bytes"),
		upgrades:        slices.Contains(p.Shape(), "upgrade"), formatVersion: uint8(p.Knob("format_version")),
	}
}
