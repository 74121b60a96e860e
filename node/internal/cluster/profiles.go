package cluster

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/replica"
)

// LeaderKey is a key of the configuration that applies to the whole cluster
// while its node leads.
type LeaderKey struct {
	Name string
	// Value is a hash of the content if the key names a file.
	Value uint64
}

// profile is what a leader must know of a standby before it promotes it.
type profile struct {
	at     clock.Instant // when it arrived
	linked membership.IDs
	keys   map[string]uint64
}

// profiles has the last profile of each node, on its present link.
type profiles [quorum.IndexesMax]*profile

// The messages (peers.md, "Membership").
const (
	kindAskProfile = 117
	kindProfile    = 118
)

func isProfileMessage(b []byte) bool {
	return len(b) > 0 && (b[0] == kindAskProfile || b[0] == kindProfile)
}

// ask asks the members among ids for their profiles.
func (*profiles) ask(c *replicated, ids membership.IDs) {
	for peerIndex := range (c.others() & c.up).All() {
		if ids.Has(c.id(peerIndex)) {
			c.plane.Send(c.id(peerIndex), false, []byte{kindAskProfile})
		}
	}
}

// receive takes a request or its answer.
func (ps *profiles) receive(c *replicated, peerIndex int, data []byte) error {
	if data[0] == kindAskProfile {
		c.plane.Send(c.id(peerIndex), false, encodeProfile(c.linked, c.node.LeaderKeys()))
		return nil
	}
	p, err := decodeProfile(data)
	if err == nil {
		p.at = c.node.Now()
		ps[peerIndex] = p
	}
	return err
}

// onLink is called when the link to a peer opens or closes.
func (ps *profiles) onLink(peerIndex int) { ps[peerIndex] = nil }

// since returns the profile of a node, or nil if none has arrived since t.
func (ps *profiles) since(peerIndex int, t clock.Instant) *profile {
	if p := ps[peerIndex]; p != nil && p.at >= t {
		return p
	}
	return nil
}

func encodeProfile(linked []membership.Node, keys []LeaderKey) []byte {
	b := []byte{kindProfile, byte(len(linked))}
	for _, n := range linked {
		b = binary.BigEndian.AppendUint16(b, n.ID)
	}
	for _, k := range keys {
		b = append(append(b, byte(len(k.Name))), k.Name...)
		b = binary.BigEndian.AppendUint64(b, k.Value)
	}
	return b
}

func decodeProfile(data []byte) (*profile, error) {
	if len(data) < 2 || len(data) < 2+2*int(data[1]) {
		return nil, replica.ErrMessage
	}
	p, b := &profile{keys: map[string]uint64{}}, data[2:]
	for range data[1] {
		p.linked = append(p.linked, binary.BigEndian.Uint16(b))
		b = b[2:]
	}
	for len(b) > 0 {
		valueAt := 1 + int(b[0])
		if len(b) < valueAt+8 {
			return nil, replica.ErrMessage
		}
		p.keys[string(b[1:valueAt])] = binary.BigEndian.Uint64(b[valueAt:])
		b = b[valueAt+8:]
	}
	return p, nil
}

// differences names the keys in which the node differs from the leader, or
// returns "". A key that only one of two releases knows is not compared.
func (p *profile) differences(leader []LeaderKey) string {
	var texts []string
	for _, k := range leader {
		switch value, known := p.keys[k.Name]; {
		case !known || value == k.Value:
		case strings.HasSuffix(k.Name, "_file"):
			texts = append(texts, fmt.Sprintf("its %s differs from the leader's", k.Name))
		default:
			texts = append(texts, fmt.Sprintf("its %s is %d where the leader's is %d", k.Name, value, k.Value))
		}
	}
	return strings.Join(texts, ", and ")
}
