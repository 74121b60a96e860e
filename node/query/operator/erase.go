package operator

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Erase begins an erasure, unless its id is known. It does not count the
// matches first: inspect.CheckErasure says whether there may be too many.
type Erase struct {
	Receipt    api.ErasureReceipt
	AcceptLoss bool // as in api.ErasureSpec
}

// About implements query.Request.
func (Erase) About() query.About { return query.About{IsFiltered: true} }

// Answer implements query.Of.
func (q Erase) Answer(c *Change, a *api.Erasure) {
	q.Receipt.BegunMs = cmp.Or(q.Receipt.BegunMs, uint64(c.node.Wall()))
	o := c.node.Inspector().AdmitErasure(c.Call, q.Receipt, c.end)
	if o == nil {
		return
	}
	r := o.Erasure.Receipt
	_, isKnown := c.view.Erasures().ByID(r.ID)
	if why := c.node.Inspector().SpareMerged(o, q.AcceptLoss); why != "" && !isKnown {
		c.end(wire.CodeGroupExistsMismatch, why)
		return
	}
	if !isKnown && !c.node.Inspector().HasRoomForErasure(c.end) {
		return
	}
	c.onSuccess = func(*op.Op, *machine.Result) {
		e, _ := c.view.Erasures().ByID(r.ID)
		// Only two choices can contradict each other: a restore may have added
		// one. A receipt of format version 12 has no way to say "keep".
		known := *e.Receipt
		isOtherChoice := r.ErasesPublished && !known.ErasesPublished || r.KeepsPublished && known.ErasesPublished
		if known.Key != r.Key || known.Job != r.Job || isOtherChoice || !slices.Equal(known.Topics, r.Topics) {
			c.end(wire.CodeGroupExistsMismatch, "another erasure has this id: use a new one")
			return
		}
		*a = c.node.Inspector().Erasure(&e)
	}
	c.proposeOrEnd(o)
}
