package session

import (
	"bytes"
	"cmp"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/limits"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/shared"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/multireceive"
	"github.com/mortarmq/mortarmq/wire/permission"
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

// pollsMin is how many receives without WAIT a connection may have beyond
// receivesMin and Config.MaxReceives. Otherwise receives that wait on idle
// queues would starve the other workers of their connection.
const pollsMin = 16

const textLeaseMax = "a lease is at most 12 hours: ask for a shorter one, and extend it while the job runs"

func isLease(millis uint32) bool { return millis <= wire.MaxLeaseMillis || millis == wire.LeaseOfGroup }

// takesLease reports whether a lease is in range, or else refuses the request.
func (r request) takesLease(millis uint32) bool {
	if !isLease(millis) {
		r.refuse(wire.CodeMutationNotPackable, textLeaseMax)
		return false
	}
	return true
}

// receive executes a SUB with the flag RECEIVE, which is a worker's request for
// jobs.
func (rs *receives) receive(r request, payload []byte) {
	var m wire.Receive
	if err := m.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	if multireceive.Has(&m) {
		rs.receiveMulti(r, &m, payload)
		return
	}
	if m.Flags&wire.FlagReceiveCancel != 0 {
		rs.cancel(r.c, &m)
		r.ok()
		return
	}
	if !rs.mayConsume(r, &m) || !rs.admit(r, &m, 1) {
		return
	}
	req := rs.requestOf(r.c, &m)
	g, ok := rs.resolve(&m, &req)
	if !ok {
		r.c.receiver.Joining, r.c.receiver.JoiningMulti = req, nil
		rs.shareOrRefuse(r, &m)
		return
	}
	r.c.receiver.Accept(g, &req)
	r.ok()
}

// receiveMulti executes a receive that waits on several queues, with one entry
// for each queue. The first entry that cannot be accepted is handled like a
// receive on that queue alone: its group is created, or the request is
// rejected. A NOTICE tells the client which entry that is.
func (rs *receives) receiveMulti(r request, m *wire.Receive, payload []byte) {
	var list multireceive.List
	if err := list.Decode(m, payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	rs.work.Visit(len(list.Entries))
	if m.Flags&wire.FlagReceiveCancel != 0 {
		for _, e := range list.Entries {
			rs.cancel(r.c, &wire.Receive{Topic: e.Topic, Group: e.Group, ID: e.ID})
		}
		r.ok()
		return
	}
	if !rs.admit(r, m, len(list.Entries)) {
		return
	}

	common := rs.requestOf(r.c, m)
	entries := make([]shared.Entry, len(list.Entries))
	for i, e := range list.Entries {
		one := *m
		one.Topic, one.Group = e.Topic, e.Group
		req := common
		req.ID, req.Lease = op.ReceiveID(e.ID), e.LeaseMillis
		g, ok := rs.resolve(&one, &req)
		if !ok || !r.c.may(permission.Consume, e.Topic) || !isLease(e.LeaseMillis) {
			r.c.SendEntryNotice(multireceive.Notice{ID: m.ID, Entry: uint8(i)})
			if rs.mayConsume(r, &one) && r.takesLease(e.LeaseMillis) {
				r.c.receiver.JoiningMulti = bytes.Clone(payload)
				rs.shareOrRefuse(r, &one)
			}
			return
		}
		r.c.auditConsume(e.Topic)
		entries[i] = shared.Entry{Group: g, Request: req}
	}
	r.c.receiver.AcceptMulti(op.ReceiveID(m.ID), entries, list.Strict)
	r.ok()
}

// requestOf converts m to a shared.Request, except for the topic. It also
// creates c.receiver if the connection has none yet.
func (rs *receives) requestOf(c *clientConn, m *wire.Receive) shared.Request {
	req := shared.Request{
		ID: op.ReceiveID(m.ID), Lease: m.LeaseMillis,
		MaxMsgs: min(m.MaxMsgs, wire.MaxReceiveMsgs), MaxBytes: cmp.Or(m.MaxBytes, rs.cfg.CreditBytes),
		Wait: m.Flags&wire.FlagReceiveWait != 0, KeyRuns: m.Flags&wire.FlagReceiveKeyRuns != 0,
		FirstTime: m.Flags&wire.FlagReceiveFirstTime != 0, Stamp: m.Flags&wire.FlagReceiveStamp != 0, Level: m.WorkflowLevel(), Arrived: rs.reads.Mark(),
	}
	if m.Flags&wire.FlagReceiveAhead != 0 {
		req.WorksAhead = true
		req.Ahead = min(m.Ahead, wire.MaxReceiveMsgs-req.MaxMsgs)
		req.Wait = req.Wait && req.MaxMsgs > 0
	}
	if c.receiver == nil {
		c.receiver = rs.shared.NewReceiver(c, &c.Conn)
	}
	req.Worker = c.workerName(m)
	req.Version = string(m.Version)
	req.LikeSQS = m.IsLikeSQS()
	return req
}

// resolve stores the id and serial of the receive's topic in req, and returns
// the id of its group. It returns false unless the group exists, is shared,
// reads that topic and has the order that m asks for.
func (rs *receives) resolve(m *wire.Receive, req *shared.Request) (op.GroupID, bool) {
	t, hasTopic := rs.view.TopicByName(m.Topic)
	req.Topic, req.Serial = t.ID, t.Serial
	g, hasGroup := rs.groupOf(m)
	hasOrder := g.ByKey || m.Flags&wire.FlagReceiveByKey == 0
	return g.ID, hasTopic && hasGroup && g.Topic == t.ID && g.Shared && hasOrder
}

// shareOrRefuse handles a receive for which resolve has found no suitable
// group. It proposes a Share op to create the group, or rejects r with the
// reason.
func (rs *receives) shareOrRefuse(r request, m *wire.Receive) {
	t, hasTopic := rs.view.TopicByName(m.Topic)
	g, hasGroup := rs.groupOf(m)
	switch {
	case !hasTopic:
		rs.refuseUnknown(r, "no topic has this name: create it first (mortarmq topics create NAME --queue)")
	case !hasGroup && m.Flags&wire.FlagSubMustExist != 0:
		rs.refuseUnknownAs(r, wire.CodeUnknownGroup, "the topic has no such shared group: name one that exists, or make it first (mortarmq groups create)")
	case !hasGroup && len(m.Group) == 0 && rs.MustStayLog(t.ID):
		r.refuse(wire.CodeGroupExistsMismatch, limits.TextStaysLog)
	case !hasGroup:
		rs.proposal = op.Op{Kind: op.KindShare, Topic: t.ID, Name: m.Group, StartPolicy: uint8(m.StartPolicy)}
		// A new group inherits the order of its queue.
		if queue, _ := rs.view.DefaultGroup(t.Name); queue.ByKey || m.Flags&wire.FlagReceiveByKey != 0 {
			rs.proposal.Flags = op.FlagByKey
		}
		r.proposeWithinQuota()
	case g.Topic != t.ID:
		text := "the names of groups are common to all topics, and " + rs.view.ReadsAnother(g.Topic)
		r.refuseJoin(m.Group, wire.CodeGroupExistsMismatch, text)
	case !g.Shared:
		r.refuse(wire.CodeGroupExistsMismatch, machine.TextIsPartitioned)
	default:
		r.refuse(wire.CodeGroupExistsMismatch, machine.TextNotByKey)
	}
}

// groupOf returns the group that a receive names.
func (rs *receives) groupOf(m *wire.Receive) (machine.GroupView, bool) {
	if len(m.Group) == 0 {
		return rs.view.DefaultGroup(string(m.Topic))
	}
	return rs.view.GroupByName(m.Group)
}

// mayConsume reports whether the user may receive from a topic, or else refuses
// the request.
func (rs *receives) mayConsume(r request, m *wire.Receive) bool {
	if !r.c.may(permission.Consume, m.Topic) {
		r.refuse(wire.CodeNotPermitted, textNoConsume)
		return false
	}
	r.c.auditConsume(m.Topic)
	return true
}

func (c *clientConn) auditConsume(topic []byte) {
	if c.auditsReads() {
		c.auditRead("consume topic " + string(topic))
	}
}

// admit reports whether a connection may have one more receive, or else refuses
// it. Each of its queues counts as a receive.
func (rs *receives) admit(r request, m *wire.Receive, queues int) bool {
	if !r.takesLease(m.LeaseMillis) {
		return false
	}
	if m.IsOfOlderWorker() {
		// UNSUPPORTED_VERSION would close the connection, which a gateway
		// shares among its callers.
		r.refuse(wire.CodeMutationNotPackable, wire.TextOlderWorker)
		return false
	}
	if code := rs.broker.Refusing(); code != wire.CodeOK {
		r.refuse(code, "")
		return false
	}
	var all, polls int
	if r.c.receiver != nil {
		all, polls = r.c.receiver.Len()
	}
	all += queues - 1
	switch {
	case all < receivesMin:
	case m.Flags&wire.FlagReceiveWait == 0 && polls < pollsMin && all < wire.MaxReceivesPerConn:
	case all >= wire.MaxReceivesPerConn:
		r.refuse(wire.CodeMaxWaitingPulls, "this connection has 8192 receives: wait until one ends, or open another connection")
		return false
	case rs.shared.Receives()+queues > rs.cfg.MaxReceives:
		r.refuse(wire.CodeMaxWaitingPulls, "the broker has as many receives as it takes, so a connection may have only 16 that wait: ask without waiting")
		return false
	}
	return true
}

// onShared continues the receive r after the outcome of the Share op that was
// proposed to create its group.
func (rs *receives) onShared(r request, o *op.Op, res *machine.Result) {
	r.c.Update()
	rr := r.c.receiver
	switch {
	case res.Code != wire.CodeOK:
		r.refuseJoin(o.Name, res.Code, res.Message)
	case rr == nil || rs.stopping:
		r.refuse(rs.notServing())
	case !r.c.mayByID(permission.Consume, o.Topic): // the user lost the permission while the op was pending
		r.refuse(wire.CodeNotPermitted, textNoConsume)
	case rr.JoiningMulti != nil:
		payload := rr.JoiningMulti
		rr.JoiningMulti = nil
		rs.receive(r, payload)
	default:
		rr.Accept(res.Group, &rr.Joining)
		r.ok()
	}
}

// cancel executes a SUB with the flag CANCEL, which ends the wait of an earlier
// request for jobs.
func (rs *receives) cancel(c *clientConn, m *wire.Receive) {
	if rr := c.receiver; rr != nil {
		g, _ := rs.groupOf(m)
		rr.Cancel(g.ID, op.ReceiveID(m.ID))
	}
}

// notServing returns the refusal that makes a client repeat its receive with
// the next leader.
func (e *env) notServing() (wire.Code, string) {
	if e.cfg.Quorum {
		return wire.CodeStaleLeaderEpoch, notLeading
	}
	return wire.CodeMetadataReadOnly, "the broker stops or begins its next leader epoch: try again in a moment"
}
