package tcp

import (
	"slices"
	"sync"
	"time"
)

const (
	// layerStrangersMax bounds the strangers with a Layer. Each holds buffers
	// that no budget counts, and its handshake takes processor time.
	layerStrangersMax = 1024
	// layerStayMin is how long one stays before it makes room. Without it a
	// crowd of honest clients would end each other's handshakes.
	layerStayMin = time.Second
	// layerPlacePoll is how often a new one looks for a place.
	layerPlacePoll = 2 * time.Millisecond
)

// layerStrangers are the strangers with a Layer, oldest first. No other lock is
// taken while mu is held.
type layerStrangers struct {
	mu    sync.Mutex
	max   int
	conns []layerStranger
}

type layerStranger struct {
	conn  *conn
	since time.Time
}

// hasLayerStrangers reports whether new clients are strangers with a Layer.
func (o *Options) hasLayerStrangers() bool { return o.ClientLayer != nil && o.StrangerBytes > 0 }

// add blocks an accept loop until c has a place, for layerStayMin at most.
func (l *layerStrangers) add(c *conn) {
	for {
		l.mu.Lock()
		if len(l.conns) < l.max {
			l.conns = append(l.conns, layerStranger{c, time.Now()})
			l.mu.Unlock()
			return
		}
		oldest := l.conns[0]
		l.mu.Unlock()
		if time.Since(oldest.since) < layerStayMin {
			time.Sleep(layerPlacePoll)
		} else if l.remove(oldest.conn) {
			c.network.turnedAway.Add(1)
			oldest.conn.abort()
		}
	}
}

// remove frees the place of c, and reports whether it had one.
func (l *layerStrangers) remove(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.conns, func(s layerStranger) bool { return s.conn == c })
	if i >= 0 {
		l.conns = slices.Delete(l.conns, i, i+1)
	}
	return i >= 0
}
