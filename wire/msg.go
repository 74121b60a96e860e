package wire

const (
	// FlagMsgRedelivered means that the message was delivered before.
	FlagMsgRedelivered uint16 = 1 << 0
	// FlagMsgFromDLQ means that the message is a dead letter.
	FlagMsgFromDLQ uint16 = 1 << 1
	// FlagMsgTime means that the record's timestamp follows the value. It is
	// set if the client asked for it with FlagConnectMsgTime.
	FlagMsgTime uint16 = 1 << 2
	// FlagMsgHeaders means that headers follow. It is set if there are some,
	// and the client asked for them with FlagConnectHeaders.
	FlagMsgHeaders uint16 = 1 << 3
	// FlagMsgSuspect means that so many attempts of the message have failed
	// that it may be what crashes its consumers (broker.md, "A member that
	// vanishes"). It is set if the client announced FlagConnectMarksWork.
	FlagMsgSuspect uint16 = 1 << 4
	// FlagMsgShared means that the MSG belongs to a Receive: subscription_id is
	// the group's id, and ownership_epoch is the receive_id. The MSG then
	// always has FlagMsgLease and FlagMsgAttempts, and max_attempts 0 means
	// unlimited attempts.
	FlagMsgShared uint16 = 1 << 7
	// FlagMsgPriority means that the priority follows. It is set if that is not
	// normal, and the client asked for it with FlagConnectPriority.
	FlagMsgPriority uint16 = 1 << 8
	// FlagMsgJob means that the tag of the job's id follows. It is set in a MSG
	// with FlagMsgShared if the client asked for it with FlagConnectJobs.
	FlagMsgJob uint16 = 1 << 9
	// FlagMsgMayWait says that the worker may prefetch the job, that is, keep
	// it until a slot is free. It is set only if the receive has
	// FlagReceiveAhead.
	FlagMsgMayWait uint16 = 1 << 11
	// FlagMsgFirstTime means that the time of the first delivery follows. It is
	// set if the broker knows that time, and the receive asked for it with
	// FlagReceiveFirstTime.
	FlagMsgFirstTime uint16 = 1 << 12
	// FlagMsgFailures means that the number of failed attempts follows. It is
	// set in a MSG with FlagMsgShared if that number differs from attempt - 1,
	// and the client has set FlagConnectOptions.
	FlagMsgFailures uint16 = 1 << 13
	// FlagMsgWorkflow means that the job's workflow id follows.
	// It is set in a MSG with FlagMsgShared if the job has a workflow, and the
	// client has announced FlagConnectOptions.
	FlagMsgWorkflow uint16 = 1 << 14
	// FlagMsgHistory says that the job's queue records its runs and logs.
	FlagMsgHistory uint16 = 1 << 15
)

const msgFlags = FlagMsgRedelivered | FlagMsgFromDLQ | FlagMsgTime | FlagMsgHeaders | FlagMsgSuspect | FlagMsgLease | FlagMsgAttempts | FlagMsgShared |
	FlagMsgPriority | FlagMsgJob | FlagMsgFirstTime | FlagMsgFailures | FlagMsgWorkflow

const (
	msgTimeSize     = 8
	msgWorkflowSize = 8 + jobTagSize
)

// MaxMsgOverhead is the largest size of a MSG frame without key, value and
// headers, in bytes.
const MaxMsgOverhead = frameHeaderSize + msgFixedSize + msgTimeSize + headersLenSize + msgLeaseSize + msgAttemptsSize + prioritySize +
	jobTagSize + msgTimeSize + msgAttemptsSize + msgWorkflowSize + stampSize

var (
	errMsgShort     = malformed("MSG ends before its last field")
	errMsgAttempt   = malformed("MSG attempt is 0")
	errMsgKeyLong   = malformed("MSG key is longer than 255 bytes")
	errMsgKey       = malformed("MSG key_len reaches beyond the payload")
	errMsgValueLong = malformed("MSG value is longer than 16776192 bytes")
	errMsgValue     = malformed("MSG value_len reaches beyond the payload")
	errMsgTime      = malformed("MSG ends before the timestamp that its flags announce")
	errMsgTail      = malformed("MSG has bytes after its last field that no flag announces")
)

// Msg is the payload of MSG, a delivery (protocol.md, "Consuming"). The broker
// pushes it: it is not the response to any request.
//
//	offset  size  field
//	0       2     subscription_id
//	2       2     topic_id
//	4       2     partition
//	6       8     sequence
//	14      8     delivery_id
//	22      2     attempt, from 1
//	24      8     ownership_epoch, opaque: echoed in ACK and NACK
//	32      8     producer_id
//	40      8     producer_seq
//	48      2     flags: bit0 REDELIVERED, bit1 FROM_DLQ, bit2 MSG_TIME, bit3 HEADERS, bit4 SUSPECT, bit5 LEASE, bit6 ATTEMPTS, bit7 SHARED,
//	              bit8 PRIORITY, bit9 JOB, bit12 FIRST_TIME, bit13 FAILURES, bit14 WORKFLOW
//	50      2     key_len
//	52      K     key
//	52+K    4     value_len
//	56+K    V     value
//	56+K+V  8     with MSG_TIME: timestamp, Unix ms
//	        2+H   with HEADERS: headers_len, headers
//	        4     with LEASE: lease_ms
//	        2     with ATTEMPTS: max_attempts
//	        1     with PRIORITY: priority
//	        8     with JOB: job_tag
//	        8     with FIRST_TIME: first_time, Unix ms
//	        2     with FAILURES: failures
//	        16    with WORKFLOW: workflow, workflow_tag
//	        16    with SHARED, if the receive has STAMP and the job has one: stamp
type Msg struct {
	SubscriptionID uint16
	TopicID        uint16
	Partition      uint16
	Sequence       uint64
	DeliveryID     uint64
	Attempt        uint16
	OwnershipEpoch uint64
	ProducerID     uint64
	ProducerSeq    uint64
	Flags          uint16
	Key            []byte   // borrowed from the payload
	Value          []byte   // borrowed from the payload
	Timestamp      uint64   // Unix ms, with FlagMsgTime only
	Headers        Headers  // with FlagMsgHeaders only; borrowed from the payload
	LeaseMillis    uint32   // with FlagMsgLease only
	MaxAttempts    uint16   // with FlagMsgAttempts only
	Priority       Priority // with FlagMsgPriority only
	JobTag         JobTag   // with FlagMsgJob only
	FirstTime      uint64   // Unix ms, with FlagMsgFirstTime only
	Failures       uint16   // with FlagMsgFailures only
	Workflow       uint64   // with FlagMsgWorkflow only: the sequence in the workflow id
	WorkflowTag    JobTag   // the tag in the workflow id, which differs from JobTag after a restore
	Stamp          Stamp    // with FlagReceiveStamp only; no flag is left to announce it, so it is the last field
}

// CreditSize returns how many bytes of credit the delivery takes.
func (m *Msg) CreditSize() int { return len(m.Value) + len(m.Headers) }

// Decode reads a payload. After an error m is undefined.
func (m *Msg) Decode(p []byte) error {
	if len(p) < msgFixedSize {
		return errMsgShort
	}
	k := int(be.Uint16(p[50:]))
	if k > MaxKeyLen {
		return errMsgKeyLong
	}
	if k > len(p)-msgFixedSize {
		return errMsgKey
	}
	v := be.Uint32(p[52+k:])
	if v > MaxValueLen {
		return errMsgValueLong
	}
	rest := p[msgFixedSize+k:]
	if int(v) > len(rest) {
		return errMsgValue
	}
	m.SubscriptionID = be.Uint16(p)
	m.TopicID = be.Uint16(p[2:])
	m.Partition = be.Uint16(p[4:])
	m.Sequence = be.Uint64(p[6:])
	m.DeliveryID = be.Uint64(p[14:])
	m.Attempt = be.Uint16(p[22:])
	m.OwnershipEpoch = be.Uint64(p[24:])
	m.ProducerID = be.Uint64(p[32:])
	m.ProducerSeq = be.Uint64(p[40:])
	m.Flags = be.Uint16(p[48:])
	m.Key = p[52 : 52+k : 52+k]
	m.Value = rest[:v:v]
	if m.Attempt == 0 {
		return errMsgAttempt
	}
	return m.decodeTail(rest[v:])
}

// decodeTail reads the optional fields after the value, as m.Flags announces
// them.
func (m *Msg) decodeTail(rest []byte) (err error) {
	m.Timestamp = 0
	if m.Flags&FlagMsgTime != 0 {
		if len(rest) < msgTimeSize {
			return errMsgTime
		}
		m.Timestamp = be.Uint64(rest)
		rest = rest[msgTimeSize:]
	}
	m.Headers = nil
	if m.Flags&FlagMsgHeaders != 0 {
		if rest, err = m.Headers.decodeTail(rest); err != nil {
			return err
		}
		if _, err = m.Headers.Count(); err != nil {
			return err
		}
	}
	if len(rest) < m.settingsSize() {
		return errMsgSettings
	}
	rest = m.decodeSettings(rest)
	m.Priority = PriorityNormal
	if m.Flags&FlagMsgPriority != 0 {
		if rest, err = m.Priority.decodeTail(rest); err != nil {
			return err
		}
	}
	m.JobTag = 0
	if m.Flags&FlagMsgJob != 0 {
		if rest, err = m.JobTag.decodeTail(rest); err != nil {
			return err
		}
	}
	m.FirstTime = 0
	if m.Flags&FlagMsgFirstTime != 0 {
		if len(rest) < msgTimeSize {
			return errMsgTime
		}
		m.FirstTime, rest = be.Uint64(rest), rest[msgTimeSize:]
	}
	m.Failures = 0
	if m.Flags&FlagMsgFailures != 0 {
		if len(rest) < msgAttemptsSize {
			return errMsgShort
		}
		m.Failures, rest = be.Uint16(rest), rest[msgAttemptsSize:]
	}
	m.Workflow, m.WorkflowTag = 0, 0
	if m.Flags&FlagMsgWorkflow != 0 {
		if len(rest) < msgWorkflowSize {
			return errMsgShort
		}
		m.Workflow, m.WorkflowTag, rest = be.Uint64(rest), JobTag(be.Uint64(rest[8:])), rest[msgWorkflowSize:]
	}
	m.Stamp = Stamp{}
	if m.Flags&FlagMsgShared != 0 && len(rest) >= stampSize {
		m.Stamp, rest = decodeStamp(rest), rest[stampSize:]
		if m.Stamp == (Stamp{}) {
			return errMsgTail
		}
	}
	if len(rest) > 0 && m.Flags&^msgFlags == 0 {
		return errMsgTail
	}
	return nil
}

// Append appends the whole frame.
func (m *Msg) Append(b []byte) []byte {
	return m.AppendTail(append(m.AppendHeader(b, len(m.Value)), m.Value...))
}

// TailSize returns how many bytes AppendTail appends.
func (m *Msg) TailSize() (n int) {
	if m.Flags&FlagMsgTime != 0 {
		n += msgTimeSize
	}
	if m.Flags&FlagMsgHeaders != 0 {
		n += headersLenSize + len(m.Headers)
	}
	if m.Flags&FlagMsgPriority != 0 {
		n += prioritySize
	}
	if m.Flags&FlagMsgJob != 0 {
		n += jobTagSize
	}
	if m.Flags&FlagMsgFirstTime != 0 {
		n += msgTimeSize
	}
	if m.Flags&FlagMsgFailures != 0 {
		n += msgAttemptsSize
	}
	if m.Flags&FlagMsgWorkflow != 0 {
		n += msgWorkflowSize
	}
	if m.Stamp != (Stamp{}) {
		n += stampSize
	}
	return n + m.settingsSize()
}

// AppendTail appends the optional fields that follow the value, as m.Flags
// announces them.
func (m *Msg) AppendTail(b []byte) []byte {
	if m.Flags&FlagMsgTime != 0 {
		b = be.AppendUint64(b, m.Timestamp)
	}
	if m.Flags&FlagMsgHeaders != 0 {
		b = m.Headers.appendTail(b)
	}
	b = m.appendSettings(b)
	if m.Flags&FlagMsgPriority != 0 {
		b = append(b, byte(m.Priority))
	}
	if m.Flags&FlagMsgJob != 0 {
		b = be.AppendUint64(b, uint64(m.JobTag))
	}
	if m.Flags&FlagMsgFirstTime != 0 {
		b = be.AppendUint64(b, m.FirstTime)
	}
	if m.Flags&FlagMsgFailures != 0 {
		b = be.AppendUint16(b, m.Failures)
	}
	if m.Flags&FlagMsgWorkflow != 0 {
		b = be.AppendUint64(be.AppendUint64(b, m.Workflow), uint64(m.WorkflowTag))
	}
	if m.Stamp != (Stamp{}) {
		b = m.Stamp.append(b)
	}
	return b
}

// AppendHeader appends the part of the frame that precedes the value. value is
// the value's size in bytes, and m.Value is not used. The caller then sends the
// value itself, which avoids a copy, followed by the bytes from AppendTail.
func (m *Msg) AppendHeader(b []byte, value int) []byte {
	assert(len(m.Key) <= MaxKeyLen, "MSG key is longer than MaxKeyLen")
	assert(value >= 0 && value <= MaxValueLen, "MSG value is longer than MaxValueLen")
	assert(m.Attempt > 0, "MSG attempt is 0")
	b = appendHead(b, OpMsg, msgFixedSize+len(m.Key)+value+m.TailSize())
	b = be.AppendUint16(b, m.SubscriptionID)
	b = be.AppendUint16(b, m.TopicID)
	b = be.AppendUint16(b, m.Partition)
	b = be.AppendUint64(b, m.Sequence)
	b = be.AppendUint64(b, m.DeliveryID)
	b = be.AppendUint16(b, m.Attempt)
	b = be.AppendUint64(b, m.OwnershipEpoch)
	b = be.AppendUint64(b, m.ProducerID)
	b = be.AppendUint64(b, m.ProducerSeq)
	b = be.AppendUint16(b, m.Flags)
	b = be.AppendUint16(b, uint16(len(m.Key)))
	b = append(b, m.Key...)
	return be.AppendUint32(b, uint32(value))
}
