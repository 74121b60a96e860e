package wire

import "testing"

// Goal: the deprecated fields of ConnectResult are written and read as Hint is.
func TestConnectResultEarlierFields(t *testing.T) {
	sent := ConnectResult{HasHint: true, NodeID: 2, LeaderID: 3, LeaderEpoch: 7, Addr: []byte("h:1")}
	var got ConnectResult
	if err := got.Decode(sent.AppendOK(nil)[frameHeaderSize+okHeaderSize:], FlagConnectLeaderHint); err != nil {
		t.Fatal(err)
	}
	for _, hint := range []LeaderHint{got.Hint, {got.NodeID, got.LeaderID, got.LeaderEpoch, got.Addr}} {
		if text := dump(&hint); text != `NodeID=2 LeaderID=3 LeaderEpoch=7 Addr="h:1"` {
			t.Error(text)
		}
	}
}

// sendable returns the parts of a random result that it says it has.
func sendable(m *ConnectResult) ConnectResult {
	switch {
	case !m.HasHint:
		return ConnectResult{}
	case !m.HasInfo:
		return ConnectResult{HasHint: true, Hint: m.Hint}
	}
	return ConnectResult{HasHint: true, Hint: m.Hint, HasInfo: true, Info: m.Info}
}
