package session

import (
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// receive reads bytes of a connection and executes the frames in them. data is
// borrowed for the call.
func (s *Sessions) receive(c *conn, data []byte) {
	if len(data) == 0 || c.state > connReady || c.state == connFailing || c.hold&holdStop != 0 {
		return // nothing is read behind the end
	}
	c.byteAt = s.now
	if c.hold != 0 || len(c.held) > 0 {
		c.held = append(c.held, data...)
		if len(c.held) > pauseHeldBytes && !c.paused {
			c.flushLater()
		}
		c.limitInput()
		return
	}
	if c.stranger && !c.hasRoomFor(data) {
		c.fail(wire.CodeBackpressure, wire.OpNone, textTooManyStrangers)
		return
	}
	c.reader.Feed(data)
	s.readFrames(c, work.Frames)
	if rest := c.reader.Unread(); len(rest) > 0 && c.state == connReady {
		c.held = append(c.held, rest...)
	}
	c.limitStranger()
	c.limitInput()
	if c.reader.Partial() > 0 { // the half-frame timeout may be the next one
		c.checkBy(c.nextTimeout())
	}
}

// readFrames executes frames in a stage of the turn, until there are no more,
// or the rest has to wait.
func (s *Sessions) readFrames(c *conn, stage work.Stage) {
	for c.hold == 0 && (c.state == connReady || c.state == connOpened) {
		if c.state == connReady && s.work.Full(stage) {
			c.resumeLater()
			return
		}
		f, ok, err := c.reader.Next()
		if err != nil {
			c.fail(wire.CodeOf(err), wire.OpNone, messageOf(err))
			return
		}
		if !ok {
			return
		}
		c.frameAt = s.now
		if c.input.reserved > 0 {
			c.releaseRoom()
		}
		if c.state == connReady {
			s.work.Step(stage, f.Op.String())
			s.work.Visit(1)
		}
		s.execute(c, f)
	}
}

// resumeAll executes the frames of connections that were held back, as many as
// this turn may.
func (s *Sessions) resumeAll() {
	for !s.conns.toResume.empty() && !s.work.Full(work.Held) {
		c := s.conns.toResume.pop()
		if c.hold&holdTurn == 0 {
			continue // it has closed since
		}
		c.update()
		c.hold &^= holdTurn
		if c.hold != 0 || c.state != connReady {
			continue
		}
		c.frameAt, c.byteAt = s.now, s.now // the timeouts did not run meanwhile
		held := c.held
		c.held = nil
		if len(held) > 0 {
			c.reader.Feed(held)
			s.readFrames(c, work.Held)
			if rest := c.reader.Unread(); len(rest) > 0 && c.state == connReady {
				c.held = rest
			}
		}
		c.limitInput()
		c.checkBy(c.nextTimeout())
		c.flushLater()
	}
}

// execute executes one frame.
func (s *Sessions) execute(c *conn, f wire.Frame) {
	switch f.Op {
	case wire.OpErr, wire.OpOK:
		c.mayPing(f.Op) // read and ignored, but counted
		return
	case wire.OpConnect:
		s.connect(c, f)
		return
	case wire.OpPing:
		s.ping(c, f)
		return
	default:
	}
	if c.state != connReady {
		c.fail(wire.CodeNotAuthenticated, f.Op, "send CONNECT first")
		return
	}
	r := c.push(f)
	if f.Op != wire.OpPull {
		s.pulls.endWait(c)
	}
	if !s.leader.leading {
		s.refuseNotLeading(r, f)
		return
	}
	switch f.Op {
	case wire.OpPub:
		s.topics.publish(r, f.Payload)
	case wire.OpAck:
		s.deliveries.ack(r, f.Payload)
	case wire.OpNack:
		s.deliveries.nack(r, f.Payload)
	case wire.OpPull:
		s.pulls.pull(r, f.Payload)
	case wire.OpCredit:
		s.pulls.credit(r, f.Payload)
	case wire.OpHeartbeat:
		s.members.heartbeat(r, f.Payload)
	case wire.OpControlAck:
		s.groups.controlAck(r, f.Payload)
	case wire.OpDeclare:
		s.topics.declare(r, f.Payload)
	case wire.OpSub:
		s.members.subscribe(r, f.Payload)
	default:
		panic("session: a frame op that the reader lets through has no handler")
	}
}

// ping executes PING.
func (s *Sessions) ping(c *conn, f wire.Frame) {
	if !c.mayPing(f.Op) {
		return
	}
	r := c.push(f)
	var m wire.Ping
	if err := m.Decode(f.Payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	s.pulls.endWait(c)
	r.ok()
}

// refuseNotLeading answers a request that only a leader can execute
// (wire-protocol.md, "A follower"). A single node is no follower: it is
// starting, and there is no other leader to look for.
func (s *Sessions) refuseNotLeading(r request, f wire.Frame) {
	if !s.cfg.Quorum {
		r.refuse(wire.CodeMetadataReadOnly, "")
		return
	}
	if f.Op == wire.OpPub && r.c.leaderLost != s.leader.lost {
		var m wire.Pub
		if err := m.Decode(f.Payload); err != nil {
			r.refuseMalformed(err)
			return
		}
		if m.ProducerID != 0 {
			r.refuse(wire.CodeProducerEpochStale, "this node no longer leads: find the leader again")
			return
		}
	}
	r.refuse(wire.CodeStaleLeaderEpoch, s.leader.refusal)
}
