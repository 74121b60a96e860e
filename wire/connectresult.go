package wire

// Fixed sizes of the parts of CONNECT's result.
const (
	leaderHintFixed = 14 // with an empty address
	serverInfoFixed = 37 // with an empty version
	clusterIDSize   = 16
	featuresSize    = 4
	lineageSize     = 6
	lineagesSize    = 3 * lineageSize
)

// The bits of ServerInfo.Features (protocol.md, "Connecting").
const (
	// BaseFeatures are the bits that every broker sets that can serve format
	// version 11. The Go client needs all of them, also that of 0.12.0, so a
	// broker must not drop any.
	BaseFeatures uint32 = 1<<0 | 1<<1 | 1<<2 | 1<<3 | 1<<4 | 1<<5 | 1<<7 | 1<<10 | 1<<12 | 1<<14 | 1<<15 | 1<<16 | 1<<20 | 1<<21 | 1<<24 | 1<<29 | 1<<30

	FeatureCalls   uint32 = 1 << 6  // the node serves the admin API, with CALL in DECLARE
	FeatureLineage uint32 = 1 << 28 // ServerInfo names the lineage
)

var (
	errHintShort      = malformed("LEADER_HINT ends before its last field")
	errHintAddr       = malformed("LEADER_HINT has an addr_len that reaches beyond the payload")
	errHintTail       = malformed("LEADER_HINT has bytes after its last field")
	errInfoLen        = malformed("SERVER_INFO has an info_len that reaches beyond the result")
	errInfoShort      = malformed("SERVER_INFO ends before its last field")
	errInfoVersion    = malformed("SERVER_INFO has a version_len that reaches beyond info_len")
	errConnectResTail = malformed("OK of CONNECT has bytes after its last field")
)

// LeaderHint names a node and the leader that it knows (protocol.md,
// "Connecting").
//
//	offset  size  field
//	0       2     node_id
//	2       2     leader_id, or NoLeader
//	4       8     leader_epoch
//	12      2     addr_len
//	14      A     addr
type LeaderHint struct {
	NodeID      uint16
	LeaderID    uint16
	LeaderEpoch uint64
	Addr        []byte // HOST:PORT of the leader's client port; borrowed from the payload
}

// Decode reads p, which must be exactly one hint, as in Err.Tail.
func (m *LeaderHint) Decode(p []byte) error {
	rest, err := m.decodeFront(p)
	if err == nil && len(rest) > 0 {
		return errHintTail
	}
	return err
}

// decodeFront reads a hint at the start of p and returns the rest.
func (m *LeaderHint) decodeFront(p []byte) ([]byte, error) {
	if len(p) < leaderHintFixed {
		return nil, errHintShort
	}
	n := int(be.Uint16(p[12:]))
	if n > len(p)-leaderHintFixed {
		return nil, errHintAddr
	}
	m.NodeID = be.Uint16(p)
	m.LeaderID = be.Uint16(p[2:])
	m.LeaderEpoch = be.Uint64(p[4:])
	m.Addr = p[14 : 14+n : 14+n]
	return p[14+n:], nil
}

// Append appends only the hint's fields, without a frame header, as in
// Err.Tail.
func (m *LeaderHint) Append(b []byte) []byte {
	assert(len(m.Addr) <= 1<<16-1, "addr does not fit addr_len")
	b = be.AppendUint16(b, m.NodeID)
	b = be.AppendUint16(b, m.LeaderID)
	b = be.AppendUint64(b, m.LeaderEpoch)
	b = be.AppendUint16(b, uint16(len(m.Addr)))
	return append(b, m.Addr...)
}

// ServerInfo holds settings of the broker that clients need (protocol.md,
// "Connecting").
//
//	offset  size  field
//	0       16    cluster_id
//	16      4     delivery_lease_ms
//	20      4     member_timeout_ms
//	24      4     poll_max_wait_ms
//	28      2     delivery_max_attempts
//	30      2     credit_count, the default credit limit in messages
//	32      4     credit_bytes, the default credit limit in bytes
//	36      1     version_len
//	37      V     version
//	37+V    4     features; missing if there are none
//	41+V    6     lineage
//	47+V    12    two retired lineages, or zeros
//
// The last two fields need FeatureLineage. They are omitted if no lineage is
// retired and the lineage equals the first 6 bytes of cluster_id, which is true
// until the cluster's history branches.
//
// Later versions may add fields at the end.
type ServerInfo struct {
	ClusterID           [clusterIDSize]byte
	DeliveryLeaseMillis uint32
	MemberTimeoutMillis uint32
	PollMaxWaitMillis   uint32
	DeliveryMaxAttempts uint16
	CreditCount         uint16
	CreditBytes         uint32
	Version             []byte // the broker's version, at most 255 bytes; borrowed from the result
	Features            uint32
	// Lineage identifies the history of the broker's data. It changes with a
	// restore or a promotion. Retired lists the earlier lineages that
	// promotions have replaced. Both are zero without FeatureLineage.
	Lineage [lineageSize]byte
	Retired [2][lineageSize]byte
}

func (m *ServerInfo) hasLineageFields() bool {
	isImplied := m.Lineage == [lineageSize]byte(m.ClusterID[:]) && m.Retired == [2][lineageSize]byte{}
	return m.Features&FeatureLineage != 0 && !isImplied
}

// size returns the encoded size of m, which is sent as info_len.
func (m *ServerInfo) size() int {
	if m.Features == 0 {
		return serverInfoFixed + len(m.Version)
	}
	if m.hasLineageFields() {
		return serverInfoFixed + len(m.Version) + featuresSize + lineagesSize
	}
	return serverInfoFixed + len(m.Version) + featuresSize
}

// decode reads the info_len bytes in p. Bytes after the known fields are
// skipped.
func (m *ServerInfo) decode(p []byte) error {
	if len(p) < serverInfoFixed {
		return errInfoShort
	}
	n := int(p[36])
	if n > len(p)-serverInfoFixed {
		return errInfoVersion
	}
	copy(m.ClusterID[:], p)
	m.DeliveryLeaseMillis = be.Uint32(p[16:])
	m.MemberTimeoutMillis = be.Uint32(p[20:])
	m.PollMaxWaitMillis = be.Uint32(p[24:])
	m.DeliveryMaxAttempts = be.Uint16(p[28:])
	m.CreditCount = be.Uint16(p[30:])
	m.CreditBytes = be.Uint32(p[32:])
	m.Version = p[37 : 37+n : 37+n]
	if rest := p[37+n:]; len(rest) >= featuresSize {
		m.Features = be.Uint32(rest)
		m.decodeLineages(rest[featuresSize:])
	}
	return nil
}

func (m *ServerInfo) decodeLineages(p []byte) {
	switch {
	case m.Features&FeatureLineage == 0:
	case len(p) < lineagesSize:
		copy(m.Lineage[:], m.ClusterID[:])
	default:
		copy(m.Lineage[:], p)
		copy(m.Retired[0][:], p[lineageSize:])
		copy(m.Retired[1][:], p[2*lineageSize:])
	}
}

func (m *ServerInfo) append(b []byte) []byte {
	assert(len(m.Version) <= 1<<8-1, "version does not fit version_len")
	b = be.AppendUint16(b, uint16(m.size()))
	b = append(b, m.ClusterID[:]...)
	b = be.AppendUint32(b, m.DeliveryLeaseMillis)
	b = be.AppendUint32(b, m.MemberTimeoutMillis)
	b = be.AppendUint32(b, m.PollMaxWaitMillis)
	b = be.AppendUint16(b, m.DeliveryMaxAttempts)
	b = be.AppendUint16(b, m.CreditCount)
	b = be.AppendUint32(b, m.CreditBytes)
	b = append(b, byte(len(m.Version)))
	if b = append(b, m.Version...); m.Features == 0 {
		return b
	}
	b = be.AppendUint32(b, m.Features)
	if m.hasLineageFields() {
		b = append(b, m.Lineage[:]...)
		b = append(b, m.Retired[0][:]...)
		b = append(b, m.Retired[1][:]...)
	}
	return b
}

// ConnectResult is the result in CONNECT's OK. It is empty unless the client
// has set LEADER_HINT or SERVER_INFO, either of which adds a LeaderHint. With
// SERVER_INFO, the hint is followed by info_len:u16 and that many bytes of
// ServerInfo (protocol.md, "Connecting").
type ConnectResult struct {
	HasHint bool
	Hint    LeaderHint
	HasInfo bool // only together with HasHint
	Info    ServerInfo
}

// Decode reads a result. clientFlags are those of the request. A server that
// does not know a flag leaves out its part. HasHint or HasInfo is then false.
func (m *ConnectResult) Decode(p []byte, clientFlags uint16) error {
	*m = ConnectResult{}
	if len(p) == 0 {
		return nil
	}
	if clientFlags&(FlagConnectLeaderHint|FlagConnectServerInfo) == 0 {
		return errConnectResTail
	}
	rest, err := m.Hint.decodeFront(p)
	if err != nil {
		return err
	}
	m.HasHint = true
	if len(rest) == 0 {
		return nil
	}
	if clientFlags&FlagConnectServerInfo == 0 {
		return errConnectResTail
	}
	if len(rest) < 2 || int(be.Uint16(rest)) > len(rest)-2 {
		return errInfoLen
	}
	if n := int(be.Uint16(rest)); n < len(rest)-2 {
		return errConnectResTail
	}
	m.HasInfo = true
	return m.Info.decode(rest[2:])
}

// AppendOK appends the whole OK frame.
func (m *ConnectResult) AppendOK(b []byte) []byte {
	if !m.HasHint {
		assert(!m.HasInfo, "SERVER_INFO without LEADER_HINT")
		return AppendOKEmpty(b, OpConnect)
	}
	size := leaderHintFixed + len(m.Hint.Addr)
	if m.HasInfo {
		size += 2 + m.Info.size()
	}
	b = appendOKHead(b, OpConnect, size)
	b = m.Hint.Append(b)
	if m.HasInfo {
		b = m.Info.append(b)
	}
	return b
}
