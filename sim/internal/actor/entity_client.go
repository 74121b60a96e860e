package actor

import (
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// An entity is a named workflow that takes signals and restarts. The value of
// each job begins with its kind.
const (
	kindEntity = "entity"
	kindChild  = "child" // has a leaf
	kindLeaf   = "leaf"

	entityHeader = "trace" // a hook inherits it

	entityProducer core.Handle = 1
)

// entityClient publishes entities and plain jobs, and runs them and their
// hooks. entityWatch judges the outcome.
type entityClient struct {
	*coreProcess
	canPublish bool
	published  int
	signals    map[uint64]string // the values of unanswered ones, by Ref
}

func newEntityClient(w *Actors, id int, e *plan.Event) actor {
	c := &entityClient{coreProcess: newCoreProcess(w, id, e)}
	c.onStart, c.onEffects = c.begin, c.takeEffects
	w.entities.begin(c.rand.Fork("operator"), e)
	c.start()
	return c
}

func (c *entityClient) begin() {
	c.canPublish, c.signals = false, map[uint64]string{}
	c.openProducer()
	c.publish()
	c.receive(entityQueue)
	c.receive(hookQueue)
}

func (c *entityClient) openProducer() {
	if !c.w.entities.ready {
		c.within(200*clock.Millisecond, c.openProducer)
		return
	}
	c.send(core.Input{Kind: core.InputProducer, Handle: entityProducer, Topic: entityQueue, Producer: &core.ProducerOptions{MustExist: true}})
}

func (c *entityClient) takeEffects() {
	for _, e := range c.out.Events {
		c.canPublish = c.canPublish || e.Kind == core.EventProducerReady
		if e.Kind == core.EventProducerFailed {
			c.within(clock.Second, c.openProducer)
		}
	}
	for _, p := range c.out.Published {
		c.w.CheckJobID(wire.JobID{Tag: p.JobTag, Partition: p.Partition, Sequence: p.Sequence})
		if signal := c.signals[p.Ref]; signal != "" && !p.Err.Failed() {
			c.w.entities.checkAccepted(signal)
		}
		delete(c.signals, p.Ref)
	}
	for i := range c.out.Received {
		c.onReceived(&c.out.Received[i])
	}
}

func (c *entityClient) unfinished() string {
	if c.core != nil && len(c.signals) > 0 {
		return c.net.Name() + " waits for the answers to its publishes"
	}
	return ""
}

// drawHooks returns the options of a job, which mostly has both hooks.
func (c *entityClient) drawHooks() (o api.Options) {
	r := c.rand
	texts := [...]string{"", "undo", "undo?queue=" + hookQueue}
	o.OnDead, o.OnCancel = texts[r.Weighted(1, 2, 2)], texts[r.Weighted(1, 2, 2)]
	if c.w.knobs.variety {
		o.Task = oneOf(r, "", "undo", "do")
		o.OnDead = oneOf(r, o.OnDead, o.OnDead, "bury?attempts=3&priority=high")
		o.OnCancel = oneOf(r, o.OnCancel, o.OnCancel, "stop?attempts=1&priority=low&queue="+hookQueue)
	}
	return o
}

// publish sends a job now and then, and some of them twice.
func (c *entityClient) publish() {
	if c.w.Quiesced {
		return
	}
	c.within([...]clock.Duration{5, 300}[c.rand.Intn(2)]*clock.Millisecond, c.publish)
	if !c.canPublish || len(c.signals) > 8 {
		return
	}
	c.published++
	id, kind, options := fmt.Sprint(c.net.Name(), "-", c.published), kindEntity, c.drawHooks()
	in := core.Input{Kind: core.InputPublish, Handle: entityProducer, Partition: core.AnyPartition, ID: []byte(id), RetryID: true}
	identity := joboption.Identity{IfRunning: joboption.Join, Signal: "a", SignalValue: fmt.Appendf(nil, "%q", id)}
	switch c.rand.Weighted(12, 2, 2, 1) {
	case 0:
		in.Name = fmt.Append(nil, "name", c.rand.Intn(3))
	case 1:
		in.Name, identity.IfRunning = []byte("name0"), joboption.Cancel
	case 2:
		kind, identity = kindChild, joboption.Identity{}
	default:
		kind, identity, options.Expires = kindLeaf, joboption.Identity{}, "3ms"
	}
	if c.w.leavesOut(c.rand) {
		identity.Signal, identity.SignalValue = "", nil
	}
	headers, _ := joboption.Encode(options)
	more, _ := identity.Encode(true, false)
	in.Headers, in.Value = append(headers, more...), append([]byte(kind+" "+id), identity.SignalValue...)
	if c.w.knobs.variety {
		in.Headers = wire.AppendHeader(in.Headers, oneOf(c.rand, entityHeader, joboption.HeaderEndedTask), id)
	}
	for range 1 + c.rand.Weighted(4, 1) {
		c.signals[c.send(in)] = string(identity.SignalValue)
	}
}

func (c *entityClient) receive(queue string) {
	if !c.w.entities.ready {
		c.within(200*clock.Millisecond, func() { c.receive(queue) })
		return
	}
	options := &core.ReceiveOptions{Max: 4, Wait: workflowReceiveWait, MustExist: true, Anonymous: true, Workflows: true}
	c.receives[c.send(core.Input{Kind: core.InputReceive, Topic: queue, Receive: options})] = queue
}

func (c *entityClient) onReceived(r *core.Received) {
	c.receiveAgain(r, c.receive)
	for _, j := range r.Jobs {
		value := string(j.Value)
		if wire.Headers(j.Headers).Get(joboption.HeaderEndedJob) != nil {
			value = [...]string{kindLeaf, kindLeaf, kindChild}[j.Receipt.Sequence%3] + " of a hook"
		}
		c.run(j.Receipt, c.requestsOf(value))
	}
}

// requestsOf returns what each run of a job asks for, until a wait times out.
func (c *entityClient) requestsOf(value string) (all []wire.WorkflowRequest) {
	kind, id, _ := strings.Cut(value, " ")
	spawn := func(kind string) wire.WorkflowRequest {
		headers, _ := joboption.Encode(c.drawHooks())
		child := wire.Pub{Partition: wire.PartitionAny, Flags: wire.FlagPubHeaders, Headers: headers, Value: []byte(kind + " " + id)}
		return wire.WorkflowRequest{
			Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Name: []byte("set"), Queue: []byte(entityQueue), Children: []wire.Pub{child},
		}
	}
	switch kind {
	case kindChild:
		return append(all, spawn(kindLeaf), wire.WorkflowRequest{Action: wire.WorkflowWaitSet, Name: []byte("set"), Flags: wire.FlagWorkflowAllowFailures})
	case kindEntity:
		all = append(all, spawn(kindChild))
		for i := range 3 {
			all = append(all, wire.WorkflowRequest{
				Action: wire.WorkflowWaitSignal, Name: fmt.Append(nil, "wait", i), Signal: []byte("a"), Flags: wire.FlagWorkflowTimeout, Millis: 400,
			})
		}
		return append(all, wire.WorkflowRequest{Action: wire.WorkflowRestart, Value: []byte(value[:c.rand.Intn(2)*len(value)])})
	}
	return nil
}

// run makes the remaining requests of a delivery, and then settles it. That is
// slow enough for signals and cancels to come in between.
func (c *entityClient) run(receipt wire.Receipt, rest []wire.WorkflowRequest) {
	switch {
	case c.draws("fail"):
		if how := c.rand.Intn(3); how < 2 { // otherwise the lease expires
			c.settle(receipt, [...]core.Settle{core.SettleRetry, core.SettleReject}[how])
		}
		return
	case len(rest) == 0:
		c.within(workflowLease/2, func() { c.settle(receipt, core.SettleAck) })
		return
	}
	q := rest[0]
	q.Receipt = receipt
	if c.rand.Bool(100) {
		c.callWorkflow(&q, func(*workflowAnswer) {})
	}
	c.callWorkflow(&q, func(a *workflowAnswer) {
		switch {
		case a == nil:
			c.settle(receipt, core.SettleRetry)
		case a.Suspended:
		case a.Step != nil && a.Step.State == api.StepTimedOut:
			c.run(receipt, []wire.WorkflowRequest{{Action: wire.WorkflowRestartForSignals}})
		default:
			c.within(20*clock.Millisecond, func() { c.run(receipt, rest[1:]) })
		}
	})
}
