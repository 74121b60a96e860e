package admin

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/rarelog"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// Everything that a request can cost is bounded, and these are the bounds. The
// number of connections is bounded in port_listen.go. Each of them may have one
// small answer at any time. The memory of larger ones is a budget that all
// requests share: a request reserves its part before the node builds the
// answer, waits for it, and is refused after budgetWait. The size of a scrape
// is known only when it is made, so only one is made at a time, and scrapes
// have a budget of their own. A reader that is too slow loses the connection,
// and much sooner if another request waits for its memory.
const (
	// answersBytesMax bounds the larger answers that are being built or sent,
	// all together. It also bounds the scrapes that are being sent. One that is
	// charged with more is sent alone.
	answersBytesMax = inspect.AnswerBytesMax
	// answerBytes is what a request reserves at first. If its answer is larger,
	// because of a record of megabytes or a list of thousands, it reserves
	// answersBytesMax and asks again.
	answerBytes = 1 << 20
	// smallBytes is the size of answers that need no reservation. Most are that
	// small, so they never wait for readers of others.
	smallBytes = 64 << 10
	// budgetWait is how long a request waits for its part of the budget, and a
	// connection for its place.
	budgetWait = 3 * time.Second
	// holdMin is how long an answer is sent before it makes way for a request
	// that waits. It is less than budgetWait, so that request is not refused.
	holdMin  = 2 * time.Second
	holdPoll = 50 * time.Millisecond

	// headerBytesMax fits a person in 200 groups behind oauth2-proxy, which
	// sends them in the JWT, in a header, and up to three times in cookies.
	headerBytesMax = 128 << 10
	// uriBytesMax is lower, because a URI reaches the node and the audit log.
	uriBytesMax  = 20 << 10
	bodyBytesMax = 64 << 10
	// bodiesBytesMax bounds the larger bodies together. Only signals have such.
	bodiesBytesMax = 4 * wire.MaxSignalBody

	// A reader has writeTimeout for an answer, and writeMore in addition for
	// each MiB that it has taken.
	writeTimeout = 10 * time.Second
	writeMore    = 4 * time.Second
	writePiece   = 64 << 10
	// indentMax is the largest body that is indented.
	indentMax = 64 << 10
)

// limits are what the requests of a port share.
type limits struct {
	answers  budget        // memory of answers that are not small
	bodies   budget        // memory of bodies above bodyBytesMax
	scrapes  budget        // memory of scrapes that are being sent
	scraping budget        // one: who makes a scrape
	wait     time.Duration // budgetWait, shorter in tests
	hold     time.Duration // holdMin, different in tests
	write    time.Duration // writeTimeout, shorter in tests
	refusals refusalRates  // of the audit
	waits    atomic.Int64  // requests that wait for jobs

	wrongTokens rarelog.Warning

	listedAt atomic.Uint64 // the node's last entry at the last page of workflows
}

func newLimits() *limits {
	return &limits{
		answers: budget{free: answersBytesMax}, scrapes: budget{free: answersBytesMax}, scraping: budget{free: 1},
		bodies: budget{free: bodiesBytesMax}, wait: budgetWait, hold: holdMin, write: writeTimeout,
	}
}

// acquire acquires n of a budget. It returns false if that was not granted in
// time. Meanwhile the connection may make room for a new one.
func (l *limits) acquire(ctx context.Context, b *budget, n int, wait time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	k, ok := ctx.Value(connKey{}).(*trackedConn)
	if !ok {
		return b.acquire(ctx, n)
	}
	k.WhileIdle(func() { ok = b.acquire(ctx, n) })
	return ok
}

func isSignal(r *http.Request) bool {
	call := wire.Call{Method: []byte(r.Method), Target: []byte(r.URL.EscapedPath())}
	return call.IsSignal()
}

// bodyLimit returns how much of a request's body may be read. A large one must
// state its length, so that admitBody can count it.
func bodyLimit(r *http.Request) int64 {
	if isSignal(r) && r.ContentLength > 0 {
		return wire.MaxSignalBody
	}
	return bodyBytesMax
}

// admitBody reserves memory for a large body, until release is called.
func (l *limits) admitBody(r *http.Request) (release func(), _ *failure) {
	n := int(r.ContentLength)
	if n <= bodyBytesMax {
		return func() {}, nil
	}
	if !l.acquire(r.Context(), &l.bodies, n, l.wait) {
		return nil, newFailure(wire.CodeBackpressure, "other large signals take up their limit of 16 MiB: try again")
	}
	return func() { l.bodies.release(n) }, nil
}

// reservation is one request's part of a budget for memory.
type reservation struct {
	limits *limits
	budget *budget
	held   int
}

type reservationKey struct{}

// reserve replaces the reservation by one of n bytes of a budget. It returns
// false if that was not granted in time.
func (res *reservation) reserve(ctx context.Context, b *budget, n int, wait time.Duration) bool {
	res.shrink(0)
	if !res.limits.acquire(ctx, b, n, wait) {
		return false
	}
	res.budget, res.held = b, n
	return true
}

// shrink gives back what the reservation has above n bytes.
func (res *reservation) shrink(n int) {
	if res.held > n {
		res.budget.release(res.held - n)
		res.held = n
	}
}

// makeWay closes the request's connection when another request waits for the
// budget, after holdMin and until ctx ends. That ends the reservation.
func (res *reservation) makeWay(ctx context.Context) {
	k, ok := ctx.Value(connKey{}).(*trackedConn)
	if !ok || res.held == 0 {
		return
	}
	go func(b *budget) {
		for pause := res.limits.hold; ; pause = holdPoll {
			select {
			case <-ctx.Done():
				return
			case <-time.After(pause):
			}
			if b.wanted() {
				dropUnsent(k.accepted())
				k.Close()
				return
			}
		}
	}(res.budget)
}

// mayBeLarge reports whether an answer to q may need a reservation.
func mayBeLarge(q *inspect.Query) bool {
	switch q.Kind {
	case inspect.QueryTopics, inspect.QueryQueues, inspect.QueryTail, inspect.QueryGroups, inspect.QueryGroup, inspect.QueryTyped,
		inspect.QueryExplain, inspect.QueryDeadLetters, inspect.QueryMessage, inspect.QueryJob, inspect.QueryJobs, inspect.QuerySchedules:
		return true
	case inspect.QueryStats:
		return q.Topic != "" || q.Group != ""
	default:
		return false
	}
}

// answerMemory returns what an answer of n bytes is charged with: the answer
// itself, its JSON, which may be twice as long, and what is on its way to the
// reader.
func answerMemory(n int) int { return min(4*n, answersBytesMax) }

// queryBounded asks the node for an answer that fits into the request's
// reservation. If there is no memory for a larger one it asks for a small one.
// It waits for memory only if that is not enough. A page of records always is,
// unless the first record is large.
func (h *handler) queryBounded(ctx context.Context, q inspect.Query) (inspect.Answer, error) {
	res, ok := ctx.Value(reservationKey{}).(*reservation)
	if !ok || !mayBeLarge(&q) {
		return h.node.Query(ctx, q)
	}
	q.Bytes = answerBytes
	if !res.reserve(ctx, &h.limits.answers, answerMemory(q.Bytes), 0) {
		q.Bytes = smallBytes
	}
	for {
		a, err := h.node.Query(ctx, q)
		if err != nil || !a.TooLarge || q.Bytes == answersBytesMax {
			res.shrink(answerMemory(a.Bytes))
			return a, err
		}
		if q.Bytes == smallBytes {
			q.Bytes = answerBytes
		} else {
			q.Bytes = answersBytesMax
		}
		if !res.reserve(ctx, &h.limits.answers, answerMemory(q.Bytes), h.limits.wait) {
			return inspect.Answer{Code: wire.CodeBackpressure, Message: textNoBudget}, nil
		}
	}
}

const (
	textNoBudget = "answers that are still being sent take up their limit of 16 MiB: try again"
	textScraping = "other scrapes are in progress: try again"
)

// withLimits bounds what a request can cost.
func (h *handler) withLimits(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		res := &reservation{limits: h.limits}
		defer res.shrink(0)
		a := &answerWriter{ResponseWriter: w, control: http.NewResponseController(w), timeout: h.limits.write}
		// The request's context ends when the client closes its sending side.
		// It can go on reading after that.
		sending, sent := context.WithCancel(context.WithoutCancel(r.Context()))
		defer sent()
		a.onBegin = func() { res.makeWay(sending) }
		// Calls and the HTTP port have limits of their own.
		if len(r.RequestURI) > uriBytesMax && r.Context().Value(connKey{}) != nil {
			f := badRequest("the request's URI is longer than %d bytes", uriBytesMax)
			f.status = http.StatusRequestHeaderFieldsTooLarge
			f.reply(a)
			return
		}
		if r.ContentLength > bodyLimit(r) {
			f := badRequest("the request's body is larger than %d bytes: publish large messages with a client", bodyBytesMax)
			if isSignal(r) {
				f = newFailure(wire.CodeQuotaExceeded, "a workflow has at most 4 MiB in a signal: store the value elsewhere, and send its address")
			}
			f.status = http.StatusRequestEntityTooLarge
			f.reply(a)
			return
		}
		next.ServeHTTP(a, r.WithContext(context.WithValue(r.Context(), reservationKey{}, res)))
	})
}

// budget is an amount that requests share. Claims are granted in the order in
// which they come, so small claims cannot starve a large one.
type budget struct {
	mu      sync.Mutex
	free    int
	waiting []*claim
}

type claim struct {
	n       int
	granted chan struct{} // closed when the claim is granted
}

// acquire waits until n is granted. It returns false when ctx ends first.
func (b *budget) acquire(ctx context.Context, n int) bool {
	b.mu.Lock()
	if len(b.waiting) == 0 && b.free >= n {
		b.free -= n
		b.mu.Unlock()
		return true
	}
	if ctx.Err() != nil { // it does not wait, so nobody is to make way for it
		b.mu.Unlock()
		return false
	}
	c := &claim{n, make(chan struct{})}
	b.waiting = append(b.waiting, c)
	b.mu.Unlock()
	select {
	case <-c.granted:
		return true
	case <-ctx.Done():
		return !b.cancel(c)
	}
}

// wanted reports whether a claim waits.
func (b *budget) wanted() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting) > 0
}

// cancel removes a claim. It returns false when the claim was granted
// meanwhile.
func (b *budget) cancel(c *claim) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.waiting {
		if b.waiting[i] == c {
			b.waiting = append(b.waiting[:i], b.waiting[i+1:]...)
			b.grantWaiting() // the claim may have been the first, and the next one may fit
			return true
		}
	}
	return false
}

func (b *budget) release(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free += n
	b.grantWaiting()
}

// grantWaiting grants the first claims as far as they fit. b.mu is held.
func (b *budget) grantWaiting() {
	for len(b.waiting) > 0 && b.waiting[0].n <= b.free {
		b.free -= b.waiting[0].n
		close(b.waiting[0].granted)
		b.waiting = b.waiting[1:]
	}
}

// answerWriter writes an answer in pieces and gives each a deadline. A reader
// that misses one loses the connection, so slow readers do not hold memory for
// ever.
type answerWriter struct {
	http.ResponseWriter
	control *http.ResponseController
	timeout time.Duration
	onBegin func() // called before the first byte
	began   time.Time
	written int
}

func (a *answerWriter) Unwrap() http.ResponseWriter { return a.ResponseWriter }

func (a *answerWriter) WriteHeader(status int) {
	a.setDeadline()
	a.ResponseWriter.WriteHeader(status)
}

// setDeadline sets the deadline of the next piece. The writers of tests have
// none, and its error is ignored for them.
func (a *answerWriter) setDeadline() {
	if a.began.IsZero() {
		a.began = time.Now()
		a.onBegin()
	}
	_ = a.control.SetWriteDeadline(a.began.Add(a.timeout + writeMore*time.Duration(a.written>>20)))
}

func (a *answerWriter) Write(b []byte) (n int, err error) {
	for len(b) > 0 && err == nil {
		a.setDeadline()
		var k int
		k, err = a.ResponseWriter.Write(b[:min(len(b), writePiece)])
		n, b, a.written = n+k, b[k:], a.written+k
	}
	return n, err
}
