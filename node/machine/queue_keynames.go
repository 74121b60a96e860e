package machine

import (
	"cmp"
	"math"

	"github.com/mortarmq/mortarmq/node/op"
)

// keyNames remembers the keys of recent publishes to groups with a rate per
// key, so that operators can list their balances. A limiter has only hashes.
//
// It is a cache: no checkpoint has it, and Apply decides nothing by it.
type keyNames struct{ recent, older map[groupKey]string }

type groupKey struct {
	group op.GroupID
	key   keyID
}

// keyNamesMax bounds each of the two generations.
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

// UsedKeys returns the keys of a shared group whose buckets take longest to
// refill, in that order. It looks at up to most keys, and only counts those
// whose text this node does not know. "" stands for the jobs without a key.
func (v View) UsedKeys(id op.GroupID, most int, now op.LogMillis) (keys []string, unnamed int) {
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
