package host

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// Proposer puts ops into the log.
type Proposer interface {
	// Propose puts o into the log, or returns why not. The node passes the
	// result to the part that the kind of ref names.
	Propose(o *op.Op, ref session.Ref) wire.Code
}

// The kinds of session.Ref that the parts use. Session ignores them.
const (
	RefChange   uint8 = 128 + iota // Arg is the id of an operator's change
	RefRound                       // Arg is a round of the read index
	RefSchedule                    // an occurrence of a schedule
	RefHistory                     // the terms or a trim of histories
	refNone                        // nobody waits for the result
)

// Barrier returns an op that changes nothing, in every version. Its commit
// proves that this node still led when it proposed it.
//
// In the log it is a ForgetProducer that names no topic.
func Barrier() *op.Op { return &op.Op{Kind: op.KindForgetProducer} }

// ExtendLog proposes a Barrier, only so that the log has one more entry.
func ExtendLog(p Proposer) { p.Propose(Barrier(), session.Ref{Kind: refNone}) }

// BarrierCommitted reports whether res is the result of applying a Barrier.
func BarrierCommitted(o *op.Op, res *machine.Result) bool {
	return o.Kind == op.KindForgetProducer && res.Code == wire.CodeSeqExpired
}
