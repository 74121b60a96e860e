package machine

import (
	"cmp"
	"math"

	"github.com/mortarmq/mortarmq/node/op"
)

// keyNames remembers the original strings of the keys that were recently
// published to groups with a per-key rate limit, so that operators can list
// their balances. A limiter stores only hashes.
//
// It is only a cache: checkpoints do not store it, and no outcome of Apply
// depends on it.
type keyNames struct{ recent, older map[groupKey]string }

type groupKey struct {
	group op.GroupID
	key   keyID
}

// keyNamesMax limits the size of each of the two maps in keyNames.
const keyNamesMax = 16384

func (t *keyNames) remember(id groupKey, text []byte) {
	if _, ok := t.recent[id]; ok {
		return
	}
	if t.recent == nil || len(t.recent) == keyNamesMax {
		t.older, t.recent = t.recent, map[groupKey]string{}
	}
	t.recent[id] = string(text)
}

// nameOfKey returns the text of a key, if this node knows it.
func (m *Machine) nameOfKey(g *group, key keyID) (text string, ok bool) {
	names, id := &m.shared.keyNames, groupKey{g.id, key}
	text = cmp.Or(names.recent[id], names.older[id], g.shared.keyLimits.text(key))
	return text, text != "" || key == keyNone
}

// UsedKeys returns the keys of the shared group id whose token buckets are not
// full, those that take longest to refill first. It examines at most the number
// of keys given by most. Keys whose original string this node does not know are
// not listed, but counted in unnamed. "" stands for the jobs without a key.
func (v BudgetView) UsedKeys(id op.GroupID, most int, now op.LogMillis) (keys []string, unnamed int) {
	g := v.m.groups.find(id)
	l, at := g.shared.limiters[limiterOfKeys], keyValue{Key: math.MaxUint64}
	if l == nil {
		return nil, 0
	}
	for range min(most, l.byTAT.Len()) {
		v.m.work.Visit(1)
		at, _ = l.byTAT.Below(at)
		key := keyID(at.Value)
		switch text, isKnown := v.m.nameOfKey(g, key); {
		case v.m.bucketOf(g, limiterOfKeys, key, now).used == 0:
		case isKnown:
			keys = append(keys, text)
		default:
			unnamed++
		}
	}
	return keys, unnamed
}
