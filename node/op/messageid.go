package op

import (
	"crypto/sha256"
	"encoding/binary"
)

// MessageID stands for the id of a publish to one topic.
type MessageID [16]byte

// messageIDSize is the size of what a Publish with FlagID has behind its user:
// the MessageID, WindowMillis 4, and IDUser 4.
const messageIDSize = 24

// HashMessageID returns the MessageID of an id that a client has chosen. Topic
// and serial tell a topic from every other that there ever was, so the ids of a
// deleted one need not be removed.
func HashMessageID(topic TopicID, serial uint64, isRetryID bool, id []byte) MessageID {
	var buf [11 + 256]byte
	b := binary.BigEndian.AppendUint16(buf[:1], uint16(topic))
	if isRetryID {
		b[0] = 1
	}
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(b, serial), id...))
	return MessageID(sum[:16])
}

// InGeneration returns what stands for id under a dedup_generation. The ids of
// other generations never match it, and simply expire.
func (id MessageID) InGeneration(generation uint64) MessageID {
	binary.BigEndian.PutUint64(id[:], binary.BigEndian.Uint64(id[:])^generation)
	return id
}

func (o *Op) idSize() int {
	if o.Flags&FlagID == 0 {
		return 0
	}
	return messageIDSize
}

func (o *Op) appendID(b []byte) []byte {
	if o.Flags&FlagID == 0 {
		return b
	}
	b = binary.BigEndian.AppendUint32(append(b, o.ID[:]...), o.WindowMillis)
	return binary.BigEndian.AppendUint32(b, o.IDUser)
}

// decodeID goes on with the results of decodeUser.
func (o *Op) decodeID(b []byte, err error) ([]byte, error) {
	if err != nil || o.Flags&FlagID == 0 {
		return b, err
	}
	if len(b) < messageIDSize {
		return nil, errOp
	}
	o.ID = MessageID(b)
	o.WindowMillis = binary.BigEndian.Uint32(b[16:])
	o.IDUser = binary.BigEndian.Uint32(b[20:])
	return b[messageIDSize:], nil
}
