package session

import (
	"cmp"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/shared"
	"github.com/mortarmq/mortarmq/wire"
)

// receives checks the requests for jobs of shared groups, and passes them to
// package shared.
type receives struct {
	*env
	shared *shared.Groups
}

// Every connection may have receivesMin receives. More are accepted while all
// connections together have fewer than Config.MaxReceives.
const receivesMin = 16

// pollsMin is how many receives without WAIT a connection may have beyond those
// limits. Otherwise receives that wait on idle queues would starve the other
// workers of their connection.
const pollsMin = 16

const textLeaseMax = "a lease is at most 12 hours: ask for a shorter one, and extend it while the job runs"

// takesQueues reports whether the log's format version allows the ops of
// queues, or else refuses the request.
func (r request) takesQueues(what string) bool { return r.hasVersion(what, feature.Queues) }

// hasVersion reports whether the log has the format version that a feature
// needs, or else refuses the request.
func (r request) hasVersion(what string, version uint8) bool {
	if r.c.conns.view.Settings().Version >= version {
		return true
	}
	// A leader that hands over or is cut off may have a successor that has
	// raised the version. Clients take the refusal below for lasting.
	if code := r.c.conns.broker.Refusing(); code != wire.CodeOK {
		r.refuse(code, "")
		return false
	}
	r.refuse(wire.CodeMetadataReadOnly, format.NeedsVersion(what, version))
	return false
}

func isLease(millis uint32) bool { return millis <= wire.MaxLeaseMillis || millis == wire.LeaseOfGroup }

// takesLease reports whether a lease is in range, or else refuses the request.
func (r request) takesLease(millis uint32) bool {
	if !isLease(millis) {
		r.refuse(wire.CodeMutationNotPackable, textLeaseMax)
		return false
	}
	return true
}

// receive executes a SUB with RECEIVE.
func (rs *receives) receive(r request, payload []byte) {
	var m wire.Receive
	if err := m.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	if m.Flags&wire.FlagReceiveCancel != 0 {
		rs.cancel(r, &m)
		return
	}
	if !rs.admit(r, &m) {
		return
	}
	t, ok := rs.view.TopicByName(m.Topic)
	if !ok {
		rs.refuseUnknown(r, "no topic has this name: create it first (mortarmq topics create NAME --queue)")
		return
	}

	req := shared.Request{
		Topic: t.ID, Serial: t.Serial, ID: op.ReceiveID(m.ID), Lease: m.LeaseMillis,
		MaxMsgs: min(m.MaxMsgs, wire.MaxReceiveMsgs), MaxBytes: cmp.Or(m.MaxBytes, rs.cfg.CreditBytes),
		Wait: m.Flags&wire.FlagReceiveWait != 0, KeyRuns: m.Flags&wire.FlagReceiveKeyRuns != 0,
		FirstTime: m.Flags&wire.FlagReceiveFirstTime != 0, Ability: abilityOf(m.Flags), Arrived: rs.reads.Mark(),
	}
	if m.Flags&wire.FlagReceiveAhead != 0 {
		req.WorksAhead = true
		req.Ahead = min(m.Ahead, wire.MaxReceiveMsgs-req.MaxMsgs)
		req.Wait = req.Wait && req.MaxMsgs > 0
	}
	if r.c.receiver == nil {
		r.c.receiver = rs.shared.NewReceiver(r.c, &r.c.Conn)
	}
	req.Worker = r.c.workerName(&m)
	req.Version = string(m.Version)
	g, ok := rs.groupOf(&m)
	switch {
	case !ok && m.Flags&wire.FlagSubMustExist != 0:
		rs.refuseUnknownAs(r, wire.CodeUnknownGroup, "the topic has no such shared group: make it first (mortarmq topics create NAME --queue)")
	case !ok:
		rs.proposal = op.Op{Kind: op.KindShare, Topic: t.ID, Name: m.Group, StartPolicy: uint8(m.StartPolicy)}
		if m.Flags&wire.FlagReceiveByKey != 0 {
			rs.proposal.Flags = op.FlagKey
		}
		r.c.receiver.Joining = req
		r.proposeWithinQuota()
	case g.Topic != t.ID:
		text := "the names of groups are common to all topics, and " + rs.view.ReadsAnother(g.Topic)
		r.refuseJoin(m.Group, wire.CodeGroupExistsMismatch, text)
	case !g.Shared:
		r.refuse(wire.CodeGroupExistsMismatch, machine.TextIsPartitioned)
	case m.Flags&wire.FlagReceiveByKey != 0 && !g.ByKey:
		r.refuse(wire.CodeGroupExistsMismatch, machine.TextNotByKey)
	default:
		r.c.receiver.Accept(g.ID, &req)
		r.ok()
	}
}

// groupOf returns the group that a receive names.
func (rs *receives) groupOf(m *wire.Receive) (machine.GroupView, bool) {
	if len(m.Group) == 0 {
		return rs.view.DefaultGroup(string(m.Topic))
	}
	return rs.view.GroupByName(m.Group)
}

// admit reports whether a connection may have one more receive, or else refuses
// it.
func (rs *receives) admit(r request, m *wire.Receive) bool {
	if !r.c.may(access.Consume, m.Topic) {
		r.refuse(wire.CodeNotPermitted, textNoConsume)
		return false
	}
	if r.c.auditsReads() {
		r.c.auditRead("consume topic " + string(m.Topic))
	}
	if !r.takesQueues("a shared group") || !r.takesLease(m.LeaseMillis) {
		return false
	}
	if code := rs.broker.Refusing(); code != wire.CodeOK {
		r.refuse(code, "")
		return false
	}
	if r.c.receiver == nil {
		return true
	}
	switch all, polls := r.c.receiver.Len(); {
	case all < receivesMin:
	case m.Flags&wire.FlagReceiveWait == 0 && polls < pollsMin && all < wire.MaxReceivesPerConn:
	case all >= wire.MaxReceivesPerConn:
		r.refuse(wire.CodeMaxWaitingPulls, "this connection has 8192 receives: wait until one ends, or open another connection")
		return false
	case rs.shared.Receives() >= rs.cfg.MaxReceives:
		r.refuse(wire.CodeMaxWaitingPulls, "the broker has as many receives as it takes, so a connection may have only 16 that wait: ask without waiting")
		return false
	}
	return true
}

// onShared is called with the outcome of a Share, if its SUB still waits.
func (rs *receives) onShared(r request, o *op.Op, res *machine.Result) {
	r.c.Update()
	rr := r.c.receiver
	switch {
	case res.Code != wire.CodeOK:
		r.refuseJoin(o.Name, res.Code, res.Message)
	case rr == nil || rs.stopping:
		r.refuse(rs.notServing())
	case !r.c.mayByID(access.Consume, o.Topic): // the user lost the right while the op was in the log
		r.refuse(wire.CodeNotPermitted, textNoConsume)
	default:
		rr.Accept(res.Group, &rr.Joining)
		r.ok()
	}
}

// cancel executes a SUB with CANCEL.
func (rs *receives) cancel(r request, m *wire.Receive) {
	if rr := r.c.receiver; rr != nil {
		g, _ := rs.groupOf(m)
		rr.Cancel(g.ID, op.ReceiveID(m.ID))
	}
	r.ok()
}

// notServing returns the refusal that makes a client repeat its receive with
// the next leader.
func (e *env) notServing() (wire.Code, string) {
	if e.cfg.Quorum {
		return wire.CodeStaleLeaderEpoch, notLeading
	}
	return wire.CodeMetadataReadOnly, "the broker stops or begins its next leader epoch: try again in a moment"
}

// abilityOf returns what the flags of a receive say of its worker.
func abilityOf(flags uint16) shared.Ability {
	switch {
	case flags&wire.FlagReceiveWorkflows == 0:
		return shared.RunsSteps
	case flags&wire.FlagReceiveChecks == 0:
		return shared.ReplaysAll
	case flags&wire.FlagReceiveFacts == 0:
		return shared.ChecksReplays
	}
	return shared.HonoursFacts
}
