// Package nodestatus tells the HTTP port its node's lineage (the id of its
// data's history), and whether the node is detached, which means that it
// expects no leader and sends clients away. Every request needs both values. So
// the event loop publishes them after an iteration, and requests read them
// without involving the loop.
package nodestatus

import (
	"context"
	"strings"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/wire/lineage"
)

// Snapshot has a node's lineage (the id of its data's history), and says
// whether the node is attached to its cluster, as of one iteration of its event
// loop. It is never modified.
type Snapshot struct {
	// Lineage is empty until the node has read or initialized its directory.
	Lineage string
	// Header is the value of api.LineageHeader, or nil without a Lineage.
	Header []string
	// Attached is cancelled when the node becomes detached from its cluster.
	// The context's cause is then a membership.Detachment.
	Attached context.Context
}

// Board has the current Snapshot. Any goroutine may call Load, and one at a
// time may call Update.
type Board struct {
	current atomic.Pointer[Snapshot]

	lineage    lineage.ID
	detachment membership.Detachment
	detach     context.CancelCauseFunc
}

// NewBoard returns the Board of a node that is starting.
func NewBoard() *Board {
	attached, detach := context.WithCancelCause(context.Background())
	b := &Board{detach: detach}
	b.current.Store(&Snapshot{Attached: attached})
	return b
}

// Load returns the current Snapshot.
func (b *Board) Load() *Snapshot { return b.current.Load() }

// Update publishes a new Snapshot if anything has changed.
func (b *Board) Update(info lineage.Info, d membership.Detachment) {
	if info.ID == b.lineage && d == b.detachment {
		return
	}
	next := Snapshot{Lineage: info.ID.String(), Header: headerOf(info), Attached: b.Load().Attached}
	if b.detachment != membership.Attached { // the old context is already cancelled
		next.Attached, b.detach = context.WithCancelCause(context.Background())
	}
	if d != membership.Attached {
		b.detach(d)
	}
	b.lineage, b.detachment = info.ID, d
	b.current.Store(&next)
}

func headerOf(info lineage.Info) []string {
	value := info.ID.String()
	if value == "" {
		return nil
	}
	if retired := info.RetiredNames(); retired != nil {
		value += "; retired=" + strings.Join(retired, ",")
	}
	return []string{value}
}
