package conn

import "github.com/mortarmq/mortarmq/wire"

// AnswerKind says how an answer is encoded.
type AnswerKind uint8

// The kinds that a connection knows. The owner numbers its own from KindOwner.
const (
	KindUndecided AnswerKind = iota
	KindErr                  // Code and Text
	KindOwner
)

// Answer is the slot of one request in a connection's ring, from when the
// request is read until its answer is written. An answer that is decided early
// waits here for its turn.
type Answer struct {
	Op   wire.Op // of the request
	Kind AnswerKind
	Code wire.Code
	Size uint32 // of the request's frame in bytes
	Text string

	// The result. Only the owner knows what these mean.
	A, B, C, D uint64
	ID         uint16
	Flags      uint8

	closes  bool // the connection closes after the answer
	barrier bool // the frames behind the request wait for its outcome
}

// Push makes a frame an undecided request, and returns its number. A number
// names one request for the life of the connection.
func (c *Conn) Push(f wire.Frame) uint64 {
	n, a := c.ring.push()
	*a = Answer{Op: f.Op, Size: uint32(f.Size())}
	c.pool.unanswered++
	c.unansweredBytes += f.Size()

	full := c.ring.len() >= wire.MaxUnansweredRequests || c.unansweredBytes >= wire.MaxUnansweredBytes
	if full {
		c.holdBack(holdLimit)
	}
	return n
}

// Answer returns the answer to request n, borrowed until the next request is
// added. It must not be written yet.
func (c *Conn) Answer(n uint64) *Answer { return c.ring.at(n) }

// Oldest returns the first request without a written answer, if there is one.
func (c *Conn) Oldest() (n uint64, ok bool) { return c.ring.head, c.ring.len() > 0 }

// Waits reports whether request n is undecided, and can still be answered.
func (c *Conn) Waits(n uint64) bool {
	if c.state == Free || c.state == Closing {
		return false
	}
	return c.ring.holds(n) && c.ring.at(n).Kind == KindUndecided
}

// SetBarrier holds back the frames behind request n until it is decided, so
// that they see its outcome.
func (c *Conn) SetBarrier(n uint64) {
	c.ring.at(n).barrier = true
	c.hold |= holdBarrier
}

// SetErr makes an ERR the answer to request n; Decide follows. Some codes close
// the connection after the answer.
func (c *Conn) SetErr(n uint64, code wire.Code, text string) {
	c.pool.countErr(code)
	a := c.ring.at(n)
	if info, ok := code.Info(); ok && info.Close {
		// This writes the answers before n. It is still undecided, so they
		// stop there.
		a.closes = true
		c.stopReading()
	}
	a.Kind = KindErr
	a.Code = code
	a.Text = text
}

// Decide is called when the answer to request n is in the ring. It reports
// whether n is the oldest request. If so, the owner has to write answers.
func (c *Conn) Decide(n uint64) bool {
	a := c.ring.at(n)
	assert(c.ring.holds(n) && a.Kind != KindUndecided, "a request is decided twice, or without an answer")
	if a.barrier {
		a.barrier = false
		c.endHold(holdBarrier)
	}
	return n == c.ring.head
}

// NextAnswer returns the answer to the oldest request, if that is decided. The
// owner appends it to Output and calls PopAnswer, until this returns nil. Then
// it calls EndAnswers.
func (c *Conn) NextAnswer() *Answer {
	if c.ring.len() == 0 || c.state == Closing {
		return nil
	}
	if a := c.ring.at(c.ring.head); a.Kind != KindUndecided {
		return a
	}
	return nil
}

// PopAnswer removes the answer of NextAnswer. out is Output with that answer
// appended.
func (c *Conn) PopAnswer(out []byte) {
	c.output.buf = out

	a := c.ring.at(c.ring.head)
	a.Text = "" // the slot would keep it alive
	c.unansweredBytes -= int(a.Size)
	c.pool.unanswered--
	c.ring.pop()

	if a.closes {
		c.close()
	}
}

// EndAnswers resumes reading, or closes a drained connection, if the written
// answers allow that.
func (c *Conn) EndAnswers() {
	assert(c.ring.len() > 0 || c.unansweredBytes == 0, "conn invariant 3: bytes of no request are unanswered")

	// Reading goes on at half the limit, so it does not pause for each request.
	if c.hold&holdLimit != 0 && c.ring.len() < wire.MaxUnansweredRequests/2 && c.unansweredBytes < wire.MaxUnansweredBytes/2 {
		c.endHold(holdLimit)
	}
	if c.hold&holdWindow != 0 && !c.exceedsWindow(2) {
		c.endHold(holdWindow)
	}
	c.closeIfDrained()
}
