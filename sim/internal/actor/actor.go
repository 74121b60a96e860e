package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/simnet"
)

// actor is a process outside the node, mostly a client.
type actor interface {
	// due is the instant at which the actor wants a turn, Never if it does not.
	due() clock.Instant
	// turn lets the actor read what has arrived and do what is due.
	turn()
	// assign adds what an event asks for to the actor's work.
	assign(e *plan.Event)
	// crash ends the process. It starts again after the span.
	crash(after clock.Duration)
	// leaveGroup makes the actor leave its consumer group in good order and
	// join again after the span.
	leaveGroup(span clock.Duration)
	// stall keeps the actor from reading and acting until then.
	stall(until clock.Instant)
	// quiesce ends the fault phase: the actor finishes its work and starts
	// nothing new.
	quiesce()
	// unfinished describes what the actor still waits for, "" for nothing.
	unfinished() string
	// disconnect closes the actor's connections in good order, for good.
	disconnect()
	// group is the consumer group that the actor is a member of, "" without
	// one.
	group() string
	// host is the actor's computer in the simulated network.
	host() *simnet.Host
}

// absentClient does nothing. It fills the slots of Actors.clients for which the
// plan has no client. An actor embeds it for the methods that it does not need.
type absentClient struct{}

func (absentClient) due() clock.Instant        { return clock.Never }
func (absentClient) turn()                     {}
func (absentClient) assign(*plan.Event)        {}
func (absentClient) crash(clock.Duration)      {}
func (absentClient) leaveGroup(clock.Duration) {}
func (absentClient) stall(clock.Instant)       {}
func (absentClient) quiesce()                  {}
func (absentClient) unfinished() string        { return "" }
func (absentClient) disconnect()               {}
func (absentClient) group() string             { return "" }
func (absentClient) host() *simnet.Host        { return nil }

// GroupOf returns the name of the group that an event is about.
func GroupOf(e *plan.Event) string {
	name := groupName(e.Int("topic"), e.Int("group"))
	if e.On("twin") {
		name += "-dlq"
	}
	return name
}

func groupName(topic, group int64) string { return fmt.Sprintf("g%d-%d", group, topic) }
