package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/internal/limits"
)

// limitLog warns of limits that are nearly used up.
type limitLog struct {
	next      clock.Instant
	uses      []limits.Use
	throttles []host.Throttle // for each of uses
}

// report looks at the limits at most once a second. It asks for no turn.
func (l *limitLog) report(n *Node) {
	if n.now.Mono < l.next || !n.Serving() {
		return
	}
	l.next = n.now.Mono.Add(clock.Second)
	l.uses = n.sessions.Limits(l.uses[:0])
	if l.throttles == nil {
		l.throttles = make([]host.Throttle, len(l.uses))
	}
	for i, use := range l.uses {
		if use.IsHigh() && l.throttles[i].Due(n.now.Mono) {
			n.logf(LevelWarn, "%s", use.Warning())
		}
	}
}
