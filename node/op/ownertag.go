package op

// This file has the tags by which an erasure finds the content of a key where
// the key itself is not stored (erasure.md, "Owner tags"). Since version 12.

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"

	"github.com/mortarmq/mortarmq/wire"
)

// OwnerTag stands for one key of one topic, or is 0 for none.
type OwnerTag uint64

// KeyDigest and TopicDigest are 64 bits of a salted SHA-256. A KeyHash would
// not do, because a client can make two keys collide in it, and so have another
// customer erased.
type (
	KeyDigest   uint64
	TopicDigest uint64
)

// The salts are the same in all clusters, so that an erasure also applies to
// any restored backup. Digests are stored, so the salts must never change.
const (
	saltOfTopics = "mortarmq topic\x00"
	saltOfUsers  = "mortarmq user\x00"
)

// digest does not allocate for a text of up to wire.MaxKeyLen bytes.
func digest[T string | []byte](salt string, text T) uint64 {
	var buffer [len(saltOfTopics) + wire.MaxKeyLen]byte
	sum := sha256.Sum256(append(append(buffer[:0], salt...), text...))
	return binary.BigEndian.Uint64(sum[:])
}

// DigestKey returns the digest of a key.
func DigestKey(key []byte) KeyDigest { return KeyDigest(digest(wire.SaltOfKeys, key)) }

// DigestTopic returns the digest of a topic's name. NAME.dlq uses that of NAME.
func DigestTopic(name string) TopicDigest { return TopicDigest(digest(saltOfTopics, name)) }

// In returns the tag of the key k in a topic: SipHash-2-4 of no bytes, keyed by
// both digests. With their XOR, 2^32 tries would give a tenant a key and a
// topic of its own that have somebody else's tag, which it could then erase.
// Another SHA-256 would cost each job 2% more.
func (k KeyDigest) In(topic TopicDigest) OwnerTag {
	a, b := uint64(k)^0x736f6d6570736575, uint64(topic)^0x646f72616e646f6d
	c, d := uint64(k)^0x6c7967656e657261, uint64(topic)^0x7465646279746573
	for round := range 2 + 4 {
		if round == 2 { // the finalization begins
			c ^= 0xff
		}
		a, c = a+b, c+d
		b, d = bits.RotateLeft64(b, 13)^a, bits.RotateLeft64(d, 16)^c
		a, c = bits.RotateLeft64(a, 32)+d, c+b
		b, d = bits.RotateLeft64(b, 17)^c, bits.RotateLeft64(d, 21)^a
		c = bits.RotateLeft64(c, 32)
	}
	return OwnerTag(a ^ b ^ c ^ d)
}

// AsHandlerKey returns the digest that stands for the messages which handlers
// of the key k have published without a key. They have tags of their own,
// because an erasure takes them only if its caller has asked for that.
func (k KeyDigest) AsHandlerKey() KeyDigest { return ^k }

// TagOf returns the tag that a message has of itself in a topic: that of its
// key, or else that of its handler key, or else 0.
func TagOf(topic TopicDigest, key []byte, headers wire.Headers) OwnerTag {
	if len(key) > 0 {
		return DigestKey(key).In(topic)
	}
	if digest, ok := headers.HandlerKey(); ok {
		return KeyDigest(digest).AsHandlerKey().In(topic)
	}
	return 0
}

// OwnerTags say whose content a job is. If neither the job nor an ancestor has
// a key, Root is 0, and Own is 0 or the tag of a handler key.
type OwnerTags struct {
	Own  OwnerTag // of the job's key, or else of its nearest ancestor with a key
	Root OwnerTag // of its highest ancestor with a key, or else of its own key
}
