package fakebroker

import (
	"slices"

	"github.com/mortarmq/mortarmq/wire"
)

// Session is one connection.
type Session struct {
	b *Broker
	// Out is what the client is to receive. The test, or a Server, takes it
	// from here.
	Out []byte
	// Closed says that nothing follows Out.
	Closed bool
	// NodeID is the node at the other end. Default Broker.NodeID.
	NodeID uint16

	reader    wire.FrameReader
	connected bool
	info      bool      // SERVER_INFO was answered
	marksWork bool      // the client has set MARKS_WORK
	msgTime   bool      // the client has set MSG_TIME
	members   []*member // by subscription_id - 1
	pulls     []pull
}

// Open opens a connection.
func (b *Broker) Open() *Session {
	s := &Session{b: b, NodeID: b.NodeID, reader: wire.FrameReader{FromClient: true}}
	b.Sessions = append(b.Sessions, s)
	return s
}

// Drop ends the connection. Its members vanish.
func (s *Session) Drop() {
	s.Closed = true
	s.b.Sessions = slices.DeleteFunc(s.b.Sessions, func(o *Session) bool { return o == s })
	for _, m := range s.members {
		m.leave(true)
	}
	s.members, s.pulls = nil, nil
	s.b.servePulls()
}

// Feed executes what the client has sent.
func (s *Session) Feed(data []byte) {
	s.reader.Feed(data)
	for !s.Closed {
		f, ok, err := s.reader.Next()
		if err != nil {
			s.b.violation("not a frame: %v", err)
			s.Drop()
			return
		}
		if !ok {
			return
		}
		s.request(f)
	}
}

func (s *Session) ok(op wire.Op) { s.Out = wire.AppendOKEmpty(s.Out, op) }

func (s *Session) err(op wire.Op, code wire.Code, text string) {
	s.Out = wire.AppendErr(s.Out, code, op, text)
	if info, _ := code.Info(); info.Close {
		s.Drop()
	}
}

func (s *Session) request(f wire.Frame) {
	s.b.Requests[f.Op]++
	if f.Op != wire.OpPull {
		s.servePulls(true)
	}
	switch {
	case f.Op == wire.OpPing:
		s.ok(f.Op)
		return
	case f.Op == wire.OpConnect:
		s.connect(f)
		return
	case !s.connected:
		s.err(f.Op, wire.CodeNotAuthenticated, "")
		return
	case s.NodeID != s.b.LeaderID:
		s.refuseAsFollower(f.Op)
		return
	}
	if s.b.Refuse != nil {
		if code, text := s.b.Refuse(f.Op); code != wire.CodeOK {
			s.err(f.Op, code, text)
			return
		}
	}
	before := len(s.Out)
	if err := s.execute(f); err != nil {
		s.b.violation("bad %v: %v", f.Op, err)
		s.err(f.Op, wire.CodeMalformedPayload, err.Error())
		return
	}
	if s.b.RefuseAfter != nil && f.Op != wire.OpPull && !s.Closed {
		if code, text := s.b.RefuseAfter(f.Op); s.Closed {
			s.Out = s.Out[:before] // the test has ended the connection: the answer does not arrive
		} else if code != wire.CodeOK {
			s.Out = s.Out[:before]
			s.err(f.Op, code, text)
		}
	}
	s.b.servePulls()
}

// refuseAsFollower refuses a request because another node leads.
func (s *Session) refuseAsFollower(op wire.Op) {
	if s.info {
		hint := s.hint()
		m := wire.Err{Code: wire.CodeStaleLeaderEpoch, RequestOp: op, Message: []byte("not the leader"), Tail: hint.Append(nil)}
		s.Out = m.Append(s.Out)
		return
	}
	text := "not the leader"
	if s.b.LeaderAddr != "" {
		text += " leader=" + s.b.LeaderAddr
	}
	s.err(op, wire.CodeStaleLeaderEpoch, text)
}

func (s *Session) hint() wire.LeaderHint {
	return wire.LeaderHint{NodeID: s.NodeID, LeaderID: s.b.LeaderID, LeaderEpoch: s.b.Epoch, Addr: []byte(s.b.LeaderAddr)}
}

func (s *Session) connect(f wire.Frame) {
	var m wire.Connect
	if err := m.Decode(f.Payload); err != nil || s.connected {
		s.b.violation("bad CONNECT: %v", err)
		s.err(f.Op, wire.CodeMalformedPayload, "")
		return
	}
	if s.b.Token != "" && string(m.Token) != s.b.Token {
		s.err(f.Op, wire.CodeAuthFailed, "check the token")
		return
	}
	s.connected = true
	if s.b.Relays && m.ClientFlags&wire.FlagConnectRelay != 0 {
		s.NodeID = s.b.LeaderID
	}
	if m.ClientFlags&wire.FlagConnectLeaderHint == 0 {
		s.ok(f.Op)
		return
	}
	res := wire.ConnectResult{HasHint: true, Hint: s.hint()}
	if s.b.Info != nil && m.ClientFlags&wire.FlagConnectServerInfo != 0 {
		s.info, res.HasInfo, res.Info = true, true, *s.b.Info
		s.marksWork, s.msgTime = m.ClientFlags&wire.FlagConnectMarksWork != 0, m.ClientFlags&wire.FlagConnectMsgTime != 0
	}
	s.Out = res.AppendOK(s.Out)
}
