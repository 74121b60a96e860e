package tcp

import "github.com/mortarmq/mortarmq/net"

// A reader stops while its connection has more than ReadAheadBytes unpolled, or
// while the unpolled bytes of its plane exceed their budget. All
// unauthenticated connections share a separate budget. Only freeing memory lets
// a reader continue, and everything that frees memory calls wakeReaders: poll,
// an empty read (cancelRead), and a read whose bytes are dropped (postBytes).
// So whoever holds the memory always wakes the waiting readers. Readers of
// unauthenticated connections are woken only as far as memory allows. If one of
// them then does not read, it wakes the next.

// budget bounds the memory of unpolled bytes. One read may exceed it.
type budget struct{ limit, used int }

// eventBytes is the memory that an event takes beside its Data, rounded up.
const eventBytes = 128

// memoryOf returns the memory that an unpolled read of n bytes holds: its own
// size if it shares a block, otherwise a whole block.
func memoryOf(n int) int {
	if n <= shareBytes {
		return n + eventBytes
	}
	return blockBytes
}

// budgetOf returns the budget that c's bytes count against. in.mu is held.
func (in *inbox) budgetOf(c *conn) *budget {
	if c.flow.unauth {
		return &in.unauthBudget
	}
	return &in.planeBudgets[c.plane]
}

// reserveRead reports whether c's reader must stop because of a budget. If it
// may read and c is unauthenticated, memory for a block is reserved until
// postBytes or cancelRead. Such connections can be very many, and without the
// reservation all their readers could take a block at once.
func (in *inbox) reserveRead(c *conn) (stop, reserved bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	c.flow.woken = false
	if in.overBudget(c) {
		return true, false
	}
	if c.flow.unauth {
		c.flow.reserved = true
		in.unauthBudget.used += blockBytes
	}
	return false, c.flow.reserved
}

// cancelRead gives back what reserveRead reserved, after a read that brought
// nothing, and wakes the readers that wait for it.
func (in *inbox) cancelRead(c *conn) {
	in.mu.Lock()
	in.releaseReservation(c)
	in.wakeReaders()
	in.mu.Unlock()
}

// releaseReservation gives back the memory that is reserved for c, if any.
// in.mu is held.
func (in *inbox) releaseReservation(c *conn) {
	if c.flow.reserved {
		c.flow.reserved = false
		in.unauthBudget.used -= blockBytes
	}
}

// overBudget reports whether c's reader has to stop. in.mu is held.
func (in *inbox) overBudget(c *conn) bool {
	budget := in.budgetOf(c)
	return c.flow.unpolled > net.ReadAheadBytes || budget.used > budget.limit
}

// mayResume reports whether a reader that stopped may go on. The limits are
// half of those of overBudget: with the same ones it would stop again after
// each read. in.mu is held.
func (in *inbox) mayResume(c *conn) bool {
	budget := in.budgetOf(c)
	return c.flow.ended || c.flow.dropBytes || c.flow.unpolled <= net.ReadAheadBytes/2 && budget.used <= budget.limit/2
}

// awaitRoom blocks c's reader while it is over a budget. It returns when c may
// be read again or has ended.
func (in *inbox) awaitRoom(c *conn) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.overBudget(c) {
		return
	}
	for !in.mayResume(c) {
		in.blockedReaders = append(in.blockedReaders, c) // wakeReaders has removed it
		if unauth := c.flow.unauth; unauth {
			in.gate.blocked++
			c.flow.mayRead.Wait()
			in.gate.blocked--
			in.gate.signal()
			continue
		}
		c.flow.mayRead.Wait()
	}
}

// wakeReaders wakes the blocked readers that may resume, oldest first, and
// removes them from the list. It wakes only as many unauthenticated ones as
// there is memory for, but at least one. The others would find the budget used
// up and wait again. in.mu is held.
func (in *inbox) wakeReaders() {
	left := in.blockedReaders[:0]
	blocks := max(1, (in.unauthBudget.limit-in.unauthBudget.used)/blockBytes)
	for _, c := range in.blockedReaders {
		needsBlock := c.flow.unauth && !c.flow.ended && !c.flow.dropBytes
		if !in.mayResume(c) || needsBlock && blocks == 0 {
			left = append(left, c)
			continue
		}
		if needsBlock {
			blocks--
			c.flow.woken = true
		}
		c.flow.mayRead.Signal()
	}
	clear(in.blockedReaders[len(left):])
	in.blockedReaders = left
}

// passTurnOn wakes other readers if c's reader was woken to read and will not,
// because c was closed, paused or admitted. Without it they would wait until
// the next poll, and there may be no event that causes one. in.mu is held.
func (in *inbox) passTurnOn(c *conn) {
	if c.flow.woken {
		c.flow.woken = false
		in.wakeReaders()
	}
}

// pauseReader records that c's reader does not read for now.
func (in *inbox) pauseReader(c *conn) {
	in.mu.Lock()
	in.passTurnOn(c)
	in.mu.Unlock()
}
