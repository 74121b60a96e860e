package tcp

// reader is the state of a connection's reading goroutine.
type reader struct {
	c          *conn
	unreported bool  // bytes were posted, and Arrived or Wake must be called
	err        error // why the stream cannot be read any more
	wait       readWait
	buf        []byte // for a layer

	diversion Diversion // is to get first
	first     []byte
}

// read runs the reader: it reads until the stream ends, then ends the
// connection and its task.
func (c *conn) read() {
	r := reader{c: c}
	r.begin()
	readOn := c.read
	for c.awaitReadable() {
		closed := false // by this side
		if c.layer != nil {
			r.nextOfLayer()
		} else {
			closed = !r.next()
		}
		if r.diversion != nil && r.divert() {
			break
		}
		arrived := r.unreported
		r.unreported = false
		if !closed && r.err == nil {
			if arrived && !c.network.options.Arrived(readOn) {
				return // another goroutine has taken over readOn
			}
			continue
		}
		if arrived {
			c.network.options.Wake()
		}
		if !closed {
			c.readFailed(r.err)
		}
		break
	}
	c.network.tasks.Done()
}

// awaitReadable blocks while reading is paused or too much is unpolled. It
// returns false if the connection has ended.
func (c *conn) awaitReadable() bool {
	c.mu.Lock()
	for c.paused && !c.discarding() && !c.done {
		c.network.inbox.pauseReader(c)
		c.changed.Wait()
	}
	done, discard := c.done, c.discarding()
	c.mu.Unlock()
	if !done && !discard {
		c.network.inbox.awaitRoom(c)
	}
	return !done
}

// discarding reports whether the reader discards what it reads: during Close,
// and after a failed write if the connection is paused, because the end of the
// stream must be found. c.mu is held.
func (c *conn) discarding() bool { return c.closing || c.writeBroken && c.paused }

// checkBeforeRead decides about the next read. stop means that the reader must
// leave the poller first: the connection has ended, is paused or is over a
// budget. discard means that the bytes are to be discarded. reserved means that
// memory for a block is reserved, until postBytes or cancelRead.
//
// A reader also stops to report what it posted before it starts to discard,
// because discarding may go on for as long as the peer sends.
func (r *reader) checkBeforeRead() (stop, discard, reserved bool) {
	c := r.c
	c.mu.Lock()
	stop, discard = c.done || c.paused && !c.discarding(), c.discarding()
	c.mu.Unlock()
	if stop || discard {
		return stop || r.unreported, discard, false
	}
	stop, reserved = c.network.inbox.reserveRead(c)
	return stop, false, reserved
}
