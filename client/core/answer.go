package core

import "github.com/mortarmq/mortarmq/wire"

// onFrame hands a frame to the part that it is for. An error ends the
// connection.
func (c *Core) onFrame(f wire.Frame) error {
	switch f.Op {
	case wire.OpOK:
		var m wire.OK
		if err := m.Decode(f.Payload); err != nil {
			return err
		}
		r, err := c.conn.answered(m.RequestOp)
		if err != nil {
			return err
		}
		return c.onOK(&r, m.Result)
	case wire.OpErr:
		var m wire.Err
		decode := m.Decode
		if c.conn.server.known {
			decode = m.DecodeTailed
		}
		if err := decode(f.Payload); err != nil {
			return err
		}
		return c.onErr(&m)
	case wire.OpMsg:
		if wire.IsSharedMsg(f.Payload) {
			return c.shared.receiver.onMsg(f)
		}
		return c.subscriber.onMsg(f)
	case wire.OpNotice:
		if wire.IsReceiveEnd(f.Payload) {
			return c.onReceiveEnd(f.Payload)
		}
		if wire.IsCallResult(f.Payload) {
			return c.caller.onResult(f.Payload)
		}
		var m wire.Notice
		if err := m.Decode(f.Payload); err != nil {
			return err
		}
		c.subscriber.onNotice(&m)
		return nil
	}
	return errOp
}

// onReceiveEnd handles the end of a receive. Its code may ask for another
// leader, like that of an ERR.
func (c *Core) onReceiveEnd(payload []byte) error {
	var m wire.ReceiveEnd
	if err := m.Decode(payload); err != nil {
		return err
	}
	c.shared.receiver.onEnd(&m)
	c.discovery.onRefusal(m.Code)
	if info, known := m.Code.Info(); known && info.Retry == wire.RetryLeader {
		c.conn.seekLeader(&wire.Err{Code: m.Code, Message: m.Message})
	}
	return nil
}

func (c *Core) onOK(r *request, result []byte) error {
	if r.op != wire.OpConnect {
		c.conn.failures = 0
	}
	if r.shared {
		return c.shared.onOK(r, result)
	}
	switch r.op {
	case wire.OpConnect:
		var res wire.ConnectResult
		if err := res.Decode(result, clientFlags); err != nil {
			return err
		}
		if c.conn.connected(&res) {
			c.connected(&res)
		}
		return nil
	case wire.OpDeclare:
		if r.adminCall != nil {
			return nil // its NOTICE has the outcome
		}
		var res wire.DeclareResult
		if err := res.Decode(result); err != nil {
			c.answerLost(r)
			return err
		}
		c.conn.leaderRefusals = 0
		c.directory.callOK(r.call, res)
		return nil
	case wire.OpPub:
		var res wire.PubResult
		if err := res.Decode(result, c.publisher.messages.at(r.index).wantsPartition()); err != nil {
			c.answerLost(r)
			return err
		}
		c.conn.leaderRefusals = 0
		c.publisher.publishOK(r.index, &res)
		return nil
	case wire.OpSub, wire.OpCredit:
		return c.subscriber.onResult(r, result)
	}
	if len(result) > 0 {
		c.answerLost(r)
		return errResult
	}
	c.subscriber.onOK(r)
	return nil
}

// connected resumes work on a new connection. It first checks whether the
// broker still has the data that this client's ids belong to.
func (c *Core) connected(res *wire.ConnectResult) {
	if res.HasInfo {
		c.conn.server = newServerInfo(&res.Info)
		if id := &c.directory.identity; id.known && res.Hint.LeaderEpoch > id.epoch {
			c.publisher.endBackoffs()
		}
		void := c.directory.identity.update(res.Info.ClusterID, res.Hint.LeaderEpoch)
		if void {
			c.subscriber.handled = handledMessages{} // they are ids of other messages
		}
		c.directory.connected(void)
	} else {
		c.publisher.wakeAll()
	}
	c.event(Event{Kind: EventConnected, Text: c.conn.addr})
}

func (c *Core) onErr(m *wire.Err) error {
	err := Err{Reason: ReasonRefused, Op: m.RequestOp, Code: m.Code, Message: string(m.Message), need: m.Need()}
	if m.RequestOp == wire.OpNone {
		c.conn.reason = err // it is about the connection, which the broker closes next
		return nil
	}
	r, mismatch := c.conn.answered(m.RequestOp)
	if mismatch != nil {
		return mismatch
	}
	info, _ := m.Code.Info()
	if info.Close {
		c.conn.reason = err
	}
	switch r.op {
	case wire.OpConnect:
		c.connectRefused(err)
		return nil
	case wire.OpDeclare:
		if r.adminCall != nil {
			c.caller.onErr(r.adminCall, err)
		} else {
			c.directory.callRefused(r.call, err, info)
		}
	case wire.OpPub:
		if err.Code == wire.CodeUnknownTopic && c.conn.server.known {
			c.publisher.topicUnknown(r.index)
		} else {
			c.publisher.publishRefused(r.index, err)
		}
	case wire.OpPing:
	default:
		if r.shared {
			c.shared.onErr(&r, err)
		} else {
			c.subscriber.onErr(&r, err, info)
		}
	}
	c.discovery.onRefusal(m.Code)
	if info.Retry == wire.RetryLeader {
		c.conn.seekLeader(m)
	}
	return nil
}

// connectRefused handles the ERR of CONNECT. The client fails for good if
// trying again cannot help, because its token or its version is wrong.
func (c *Core) connectRefused(err Err) {
	switch err.Code {
	case wire.CodeAuthFailed, wire.CodeUnsupportedVersion, wire.CodeMalformedPayload:
		c.fail(err)
		return
	}
	c.conn.leaderHint = leaderOf(err.Message)
	c.conn.hangUp()
	c.conn.lost(err)
}

// connectionLost handles the end of the connection. Unanswered requests come
// first, in the order in which they were sent.
func (c *Core) connectionLost() {
	for c.conn.unanswered.len() > 0 {
		r := c.conn.unanswered.pop()
		c.answerLost(&r)
	}
	c.publisher.connectionLost()
	c.subscriber.connectionLost()
	c.shared.connectionLost()
	c.caller.endOpen(Err{Reason: ReasonDisconnected})
}

// answerLost handles a request whose answer will not come, or cannot be read.
func (c *Core) answerLost(r *request) {
	if r.shared {
		c.shared.answerLost(r)
		return
	}
	switch r.op {
	case wire.OpPub:
		c.publisher.publishLost(r.index)
	case wire.OpDeclare:
		if r.adminCall == nil {
			c.directory.callLost(r.call)
		}
	case wire.OpAck, wire.OpNack, wire.OpControlAck:
		c.subscriber.repliesOf(r).lost(r.index)
	}
}
