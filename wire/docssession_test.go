package wire

// docPart is a frame of the session in docs/reference/protocol.md, as the codec
// writes it.
type docPart struct {
	title string
	frame []byte
}

// Values in the session.
const (
	docMember   = 1<<40 + 1
	docProducer = 0x5a17c0de00000001
)

// docSession returns the frames that docs/reference/protocol.md shows in hex,
// in the order of the page.
func docSession() []docPart {
	parts := docCredit()
	parts = append(parts, docConnecting()...)
	parts = append(parts, docPublishing()...)
	parts = append(parts, docConsuming()...)
	return append(parts, docOthers()...)
}

// docGive returns a CREDIT and its answer.
func docGive(m *Credit, res *CreditResult) []docPart {
	m.SubscriptionID, m.MembershipEpoch = 1, 1
	return []docPart{{"> CREDIT", m.Append(nil)}, {"< OK", res.AppendOK(nil)}}
}

func docCredit() []docPart {
	return append(docGive(
		&Credit{Mode: CreditAdd, CreditCount: 2, CreditBytes: 200},
		&CreditResult{GrantedCount: 3, GrantedBytes: 900, OutstandingCount: 1, OutstandingBytes: 100, CreditEpoch: 1},
	), docGive(
		&Credit{Mode: CreditSet, CreditCount: 4, CreditBytes: 1000},
		&CreditResult{GrantedCount: 2, GrantedBytes: 800, OutstandingCount: 2, OutstandingBytes: 200, CreditEpoch: 2},
	)...)
}

func docConnecting() []docPart {
	const flags = FlagConnectLeaderHint | FlagConnectServerInfo | FlagConnectMarksWork | FlagConnectMsgTime
	connect := Connect{ProtocolVersion: Version, ClientFlags: flags, Token: []byte("secret")}
	connected := ConnectResult{
		HasHint: true, Hint: LeaderHint{NodeID: 1, LeaderID: 1, LeaderEpoch: 1, Addr: []byte("127.0.0.1:7188")},
		HasInfo: true, Info: ServerInfo{
			DeliveryLeaseMillis: 30_000, MemberTimeoutMillis: 10_000, PollMaxWaitMillis: 5000, DeliveryMaxAttempts: 5,
			CreditCount: DefaultCreditCount, CreditBytes: DefaultCreditBytes, Version: []byte("1.0.0"),
		},
	}
	copy(connected.Info.ClusterID[:], "mortar-example-1")
	lookup := Declare{Topic: []byte("orders"), Flags: FlagDeclareLookup}
	declare := Declare{Topic: []byte("orders"), PartitionCount: 2}
	declared := DeclareResult{TopicID: 1, PartitionCount: 2, Created: DeclareCreated}
	return []docPart{
		{"> CONNECT", connect.Append(nil)},
		{"< OK", connected.AppendOK(nil)},
		{"> DECLARE", lookup.Append(nil)},
		{"< ERR", AppendErr(nil, CodeUnknownTopic, OpDeclare, "no such topic")},
		{"> DECLARE", declare.Append(nil)},
		{"< OK", declared.AppendOK(nil)},
	}
}

func docPublishing() []docPart {
	pub := Pub{
		TopicID: 1, Partition: Partition([]byte("anna"), 2), ProducerID: docProducer, ProducerSeq: 1,
		Key: []byte("anna"), Value: []byte("paid"),
	}
	stored := PubResult{Sequence: 1, Durability: DurabilityLocal, LeaderEpoch: 1, CommitSeq: 1}
	again := stored
	again.ResultFlags = ResultDeduplicated
	return []docPart{
		{"> PUB", pub.Append(nil)},
		{"< OK", stored.AppendOK(nil)},
		{"< OK", again.AppendOK(nil)},
	}
}

func docNotice(id uint64, kind NoticeKind, epoch uint32, partition uint16) *Notice {
	return &Notice{
		NoticeID: id, Kind: kind, GroupID: 1, MembershipEpoch: epoch, AssignmentEpoch: epoch, OwnershipEpoch: 1,
		TopicID: 1, Partition: partition, MemberID: docMember,
	}
}

func docConfirm(n *Notice) []byte {
	m := ControlAck{
		NoticeID: n.NoticeID, NoticeKind: n.Kind, GroupID: n.GroupID, MembershipEpoch: n.MembershipEpoch,
		AssignmentEpoch: n.AssignmentEpoch, OwnershipEpoch: n.OwnershipEpoch, Result: ControlOK,
	}
	return m.Append(nil)
}

func docMsg(delivery uint64, attempt, flags uint16) []byte {
	m := Msg{
		SubscriptionID: 1, TopicID: 1, Partition: 1, Sequence: 1, DeliveryID: delivery, Attempt: attempt, OwnershipEpoch: 1,
		ProducerID: docProducer, ProducerSeq: 1, Flags: flags, Key: []byte("anna"), Value: []byte("paid"),
		Timestamp: 1_796_094_965_405,
	}
	return m.Append(nil)
}

func docAck(delivery uint64, flags uint16) []byte {
	m := Ack{SubscriptionID: 1, TopicID: 1, Partition: 1, Seq: 1, DeliveryID: delivery, OwnershipEpoch: 1, Flags: flags}
	return m.Append(nil)
}

func docHeartbeat(state HeartbeatState) []byte {
	m := Heartbeat{SubscriptionID: 1, MemberID: docMember, MembershipEpoch: 1, AssignmentEpoch: 1, State: state}
	return m.Append(nil)
}

func docConsuming() []docPart {
	sub := Sub{Group: []byte("billing"), TopicID: 1, Partition: PartitionAny, CreditCount: 4, CreditBytes: 1000}
	joined := SubResult{SubscriptionID: 1, MemberID: docMember, MembershipEpoch: 1, AssignmentEpoch: 1}
	first, second := docNotice(1, NoticeAssign, 1, 0), docNotice(2, NoticeAssign, 1, 1)
	pull := Pull{
		SubscriptionID: 1, MemberID: docMember, MembershipEpoch: 1, AssignmentEpoch: 1, OwnershipEpochs: AppendEpochs(nil, 1, 1),
		MaxMsgs: 4, MaxBytes: 1 << 20, WaitMs: 2500, MinBytes: 1,
	}
	parts := []docPart{
		{"> SUB", sub.Append(nil)},
		{"< OK", joined.AppendOK(nil)},
		{"< NOTICE", first.Append(nil)},
		{"< NOTICE", second.Append(nil)},
		{"> CONTROL_ACK", docConfirm(first)},
		{"> CONTROL_ACK", docConfirm(second)},
		{"< OK", AppendOKEmpty(nil, OpControlAck)},
		{"< OK", AppendOKEmpty(nil, OpControlAck)},
		{"> PULL", pull.Append(nil)},
		{"< MSG", docMsg(docMember, 1, FlagMsgTime)},
		{"< OK", AppendOKEmpty(nil, OpPull)},
		{"> ACK", docAck(docMember, FlagAckProgress)},
		{"< OK", AppendOKEmpty(nil, OpAck)},
		{"> ACK", docAck(docMember, 0)},
		{"< OK", AppendOKEmpty(nil, OpAck)},
	}
	parts = append(parts, docGive(
		&Credit{Mode: CreditAdd, CreditCount: 1, CreditBytes: 4},
		&CreditResult{GrantedCount: 4, GrantedBytes: 1000, CreditEpoch: 1},
	)...)
	return append(parts,
		docPart{"> HEARTBEAT", docHeartbeat(HeartbeatActive)},
		docPart{"< OK", AppendOKEmpty(nil, OpHeartbeat)},
		docPart{"> PING", (&Ping{}).Append(nil)},
		docPart{"< OK", AppendOKEmpty(nil, OpPing)},
		docPart{"> HEARTBEAT", docHeartbeat(HeartbeatLeave)},
		docPart{"< OK", AppendOKEmpty(nil, OpHeartbeat)},
	)
}

func docOthers() []docPart {
	nack := Nack{
		SubscriptionID: 1, TopicID: 1, Partition: 1, Seq: 1, DeliveryID: docMember, OwnershipEpoch: 1,
		Reason: NackRetry, Flags: FlagNackDelay, DelayMs: 60_000,
	}
	third := uint64(docMember + 7)
	revoke := docNotice(3, NoticeRevoke, 2, 1)
	hint := LeaderHint{NodeID: 1, LeaderID: 2, LeaderEpoch: 7, Addr: []byte("10.0.0.2:7188")}
	stale := Err{
		Code: CodeStaleLeaderEpoch, RequestOp: OpPub, Message: []byte("this node does not lead; leader=10.0.0.2:7188"),
		Tail: hint.Append(nil),
	}
	return []docPart{
		{"> NACK", nack.Append(nil)},
		{"< OK", AppendOKEmpty(nil, OpNack)},
		{"< MSG", docMsg(third, 3, FlagMsgRedelivered|FlagMsgTime|FlagMsgSuspect)},
		{"> ACK", docAck(third, FlagAckProgress|FlagAckWorking)},
		{"< OK", AppendOKEmpty(nil, OpAck)},
		{"< NOTICE", revoke.Append(nil)},
		{"> CONTROL_ACK", docConfirm(revoke)},
		{"< OK", AppendOKEmpty(nil, OpControlAck)},
		{"< ERR", stale.Append(nil)},
		{"< ERR", AppendErrNeed(nil, OpPull, "raise credit_bytes", 5_000_000)},
	}
}
