package op

// KeyHash stands for a message's key in a group with order=key. It is even, and
// 0 for a message without a key.
type KeyHash uint64

// NoKey stands for a message without a key in an index step. There 0 says that
// the group ignores keys.
const NoKey KeyHash = 1<<64 - 2

// HashKey returns the hash of a key: FNV-1a without its lowest bit. Checkpoints
// keep these, so the function never changes.
func HashKey(key []byte) KeyHash {
	if len(key) == 0 {
		return 0
	}
	h := uint64(14695981039346656037)
	for _, c := range key {
		h = (h ^ uint64(c)) * 1099511628211
	}
	return KeyHash(max(h&^1, 2))
}
