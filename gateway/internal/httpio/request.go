// Package httpio reads the bodies of requests and writes answers, within the
// bounds of memory and time that both APIs of the HTTP port have.
package httpio

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/internal/hangup"
)

const (
	// smallBytes is the size up to which a body or an answer needs no
	// reservation. The number of requests bounds these.
	smallBytes = 16 << 10
	// smallDecodedBytes is the same for what a body is decoded into.
	smallDecodedBytes = 4 * smallBytes
	// bytesPerSecondMin is the slowest that a larger one may travel.
	bytesPerSecondMin = 64 << 10
	// discardMax is how much of a body beyond its limit is read.
	discardMax = 64 << 20
)

// Limits are what the requests of a port share.
type Limits struct {
	// BytesMax bounds the larger bodies and answers together.
	BytesMax int64
	// Timeout is the time for a small body or answer.
	Timeout time.Duration

	used       atomic.Int64
	streams    atomic.Int64 // reserved by ReserveEvents
	unverified atomic.Int64 // the part of used that requests hold until they are Verified
}

// Used returns how much of BytesMax is in use.
func (l *Limits) Used() int64 { return l.used.Load() }

func (l *Limits) deadline(size int) time.Time {
	return time.Now().Add(l.Timeout + time.Duration(size)*(time.Second/bytesPerSecondMin))
}

// Request is a request with its answer.
type Request struct {
	*http.Request
	W      http.ResponseWriter
	Caller service.Caller
	Limits *Limits

	// Action and Status are for the metrics.
	Action string
	Status int

	interrupt  context.Context // see InterruptAfter
	body       []byte          // if ReadUnverified has read it
	unverified bool            // reserved also counts in Limits.unverified
	reserved   int64
	decoded    int              // bytes that ReserveDecoded was told of
	buffers    [2]*bytes.Buffer // of the body and of the answer
}

var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

func (r *Request) buffer(i int) *bytes.Buffer {
	if r.buffers[i] == nil {
		r.buffers[i] = buffers.Get().(*bytes.Buffer)
	}
	r.buffers[i].Reset()
	return r.buffers[i]
}

// InterruptAfter ends the request's context, with the same cause, if another
// context ends before release is called. The caller still gets a response.
func (r *Request) InterruptAfter(other context.Context) (release func()) {
	original := r.Request
	ctx, cancel := context.WithCancelCause(r.Context())
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	r.Request, r.interrupt = r.WithContext(ctx), other
	return func() {
		stop()
		cancel(nil)
		r.Request = original
	}
}

// isInterrupted reports whether InterruptAfter is why the context has ended.
func (r *Request) isInterrupted() bool {
	return r.interrupt != nil && errors.Is(context.Cause(r.Context()), context.Cause(r.interrupt))
}

// End gives the request's memory back.
func (r *Request) End() {
	r.release()
	for _, b := range r.buffers {
		if b != nil && b.Cap() <= 2*smallBytes {
			buffers.Put(b)
		}
	}
}

var errNoMemory = service.Busy("large requests and answers take up the memory of the HTTP port: try again")

// reserve takes n bytes of the budget until End. It returns false if they do
// not fit.
func (r *Request) reserve(n int) bool {
	if !r.add(int64(n)) {
		r.add(-int64(n))
		return false
	}
	return true
}

// add changes what is reserved, and reports whether that is within the limits.
func (r *Request) add(n int64) bool {
	l := r.Limits
	r.reserved += n
	inShare := !r.unverified || l.unverified.Add(n) <= l.BytesMax/2
	return l.used.Add(n) <= l.BytesMax && inShare
}

func (r *Request) release() {
	if r.reserved > 0 {
		r.add(-r.reserved)
	}
}

// ReserveDecoded reserves n bytes for what the body is decoded into. One
// request reserves at most three quarters of the budget, so that the largest
// one fits beside some others.
func (r *Request) ReserveDecoded(n int) error {
	r.decoded += n
	due := min(n, r.decoded-smallDecodedBytes, int(r.Limits.BytesMax*3/4-r.reserved))
	if due > 0 && !r.reserve(due) {
		return errNoMemory
	}
	return nil
}

// ReserveEvents reserves memory for a page of n bytes of a stream, and returns
// the function that frees it. It returns nil if there is no room. All streams
// together get a quarter of the budget, so they cannot starve other requests.
func (l *Limits) ReserveEvents(n int) (free func()) {
	if n <= smallDecodedBytes {
		return func() {}
	}
	share := l.BytesMax / 4
	size := min(int64(n), share) // a larger page goes alone
	if l.streams.Add(size) > share {
		l.streams.Add(-size)
		return nil
	}
	return func() { l.streams.Add(-size) }
}

// RoomForAnswer refuses a request whose answer may be large, while earlier ones
// take up the budget.
func (r *Request) RoomForAnswer() error {
	if r.Limits.Used() >= r.Limits.BytesMax {
		return errNoMemory
	}
	return nil
}

// ReserveDeliveries reserves memory for received messages. RoomForAnswer is not
// enough, because all long polls pass that check while their queue is empty.
func (r *Request) ReserveDeliveries(ds []*client.Delivery) error {
	size := 0
	for _, d := range ds {
		size += len(d.Value)
	}
	// One answer always fits an unused budget, or its messages would never go.
	if size > smallBytes && !r.reserve(min(size, int(r.Limits.BytesMax/2))) {
		return errNoMemory
	}
	return nil
}

// ReadBody reads a body of at most limit bytes. It is valid until End.
func (r *Request) ReadBody(limit int) ([]byte, error) {
	switch {
	case r.body == nil:
		return r.readBody(limit)
	case len(r.body) > limit:
		return nil, TooLarge(limit)
	}
	return r.body, nil
}

// ReadUnverified reads a body that must be hashed before its sender is known. A
// later ReadBody returns it again. Until Verified or End, such bodies get half
// of the budget, so that strangers cannot starve the callers who have a token.
func (r *Request) ReadUnverified(limit int) (_ []byte, err error) {
	r.unverified = true
	r.Limits.unverified.Add(r.reserved)
	r.body, err = r.readBody(limit)
	return r.body, err
}

// Verified follows ReadUnverified when the sender is known.
func (r *Request) Verified() {
	r.unverified = false
	r.Limits.unverified.Add(-r.reserved)
}

func (r *Request) readBody(limit int) ([]byte, error) {
	if r.ContentLength > int64(limit) {
		r.SkipBody()
		return nil, TooLarge(limit)
	}
	expected := limit
	if r.ContentLength >= 0 {
		expected = int(r.ContentLength)
	}

	// One byte more than expected lets a read see the end.
	first := r.buffer(0)
	first.Grow(min(expected, smallBytes) + 1)
	body := first.AvailableBuffer()
	for {
		n, err := r.Body.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
		switch {
		case len(body) > limit:
			r.discardBody()
			return nil, TooLarge(limit)
		case err == io.EOF:
			return body, nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			return nil, service.Invalid("the body came too slowly").WithStatus(http.StatusRequestTimeout)
		case err != nil:
			return nil, service.Invalid("the body is not whole: %v", err)
		case len(body) < cap(body):
			continue
		}

		// Memory and time grow with what has arrived, not with what was
		// announced.
		more := min(3*len(body), max(expected+1-len(body), 1))
		if !r.reserve(more) {
			r.discardBody()
			return nil, errNoMemory
		}
		body = append(make([]byte, 0, len(body)+more), body...)
		_ = http.NewResponseController(r.W).SetReadDeadline(r.Limits.deadline(more)) // if the connection is closed, Read says so
	}
}

// ReadJSON is ReadBody for a body that will be decoded. It also reserves memory
// for the decoded strings, and for their copy that goes to the broker.
func (r *Request) ReadJSON(limit int) ([]byte, error) {
	body, err := r.ReadBody(limit)
	if err != nil {
		return nil, err
	}
	return body, r.ReserveDecoded(2 * len(body))
}

// SkipBody is for a request that is refused before its body is read.
func (r *Request) SkipBody() {
	if r.ContentLength <= discardMax && r.Header.Get("Expect") == "" {
		r.discardBody()
	}
}

// discardBody reads a body that is refused. Most clients read the answer only
// when they have sent all, and would see nothing but a broken connection.
func (r *Request) discardBody() {
	r.release()                                     // the part that was read is garbage now
	_, _ = io.CopyN(io.Discard, r.Body, discardMax) // the refusal follows in any case
}

// TooLarge returns the error for a body of more than limit bytes.
func TooLarge(limit int) error {
	return service.Invalid("the body is larger than %d bytes", limit).WithStatus(http.StatusRequestEntityTooLarge)
}

// ContentType is the value of the header, which answers share.
type ContentType []string

var noSniff = []string{"nosniff"} // or a browser might run HTML in a value

// Reply answers with a body.
func (r *Request) Reply(status int, kind ContentType, body []byte) error {
	h := r.W.Header()
	h["Content-Type"] = kind
	h["X-Content-Type-Options"] = noSniff
	if len(body) > 1<<10 { // net/http does it for a short one
		h["Content-Length"] = []string{strconv.Itoa(len(body))}
	}
	r.Status = status
	r.W.WriteHeader(status)
	return r.Send(body)
}

// Send writes a part of the answer.
func (r *Request) Send(part []byte) error {
	// If the connection is closed, Write says so.
	_ = http.NewResponseController(r.W).SetWriteDeadline(r.Limits.deadline(len(part)))
	if len(part) > smallBytes {
		r.Limits.used.Add(int64(len(part)))
		defer r.Limits.used.Add(-int64(len(part)))
	}
	_, err := r.W.Write(part)
	return err
}

// Flush sends what is buffered. It returns an error if the caller has gone.
func (r *Request) Flush() error { return http.NewResponseController(r.W).Flush() }

// AnswerBuffer returns an empty buffer for an answer that is not JSON. It is
// that of Encode.
func (r *Request) AnswerBuffer() *bytes.Buffer { return r.buffer(1) }

// Encode returns the JSON of body, and a newline. It is valid until the next
// call.
func (r *Request) Encode(body any) []byte {
	b := r.buffer(1)
	enc := json.NewEncoder(b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(body); err != nil {
		panic(err) // all types of answers can be encoded
	}
	return b.Bytes()
}

// DeliverBytes answers a receive. It reports false if the caller has certainly
// not got the whole answer.
func (r *Request) DeliverBytes(kind ContentType, data []byte) bool {
	if r.Context().Err() != nil && !r.isInterrupted() {
		return false
	}
	// net/http notices a close in another goroutine, which on a busy machine
	// may not have run yet. The write would succeed all the same.
	if c, ok := r.Context().Value(socketKey{}).(syscall.Conn); ok && hangup.Arrived(c) {
		return false
	}
	r.W.Header()["Content-Length"] = []string{strconv.Itoa(len(data))}
	return r.Reply(http.StatusOK, kind, data) == nil && r.Flush() == nil
}

// Socket is the TCP connection of a request.
type Socket interface{ SetWriteBuffer(bytes int) error }

type socketKey struct{}

// WithSocket returns the context for the requests of a connection.
func WithSocket(ctx context.Context, s Socket) context.Context {
	return context.WithValue(ctx, socketKey{}, s)
}

// ShrinkSocket keeps the kernel from buffering megabytes for a caller who reads
// nothing. The connection then serves no further request. One of HTTP/2 is left
// alone, because other requests share it.
func (r *Request) ShrinkSocket() {
	if s, ok := r.Context().Value(socketKey{}).(Socket); ok && r.ProtoMajor == 1 {
		r.W.Header().Set("Connection", "close")
		_ = s.SetWriteBuffer(64 << 10) // if the connection is closed, Write says so
	}
}

// SendEvents writes and flushes events of a stream. ReserveEvents has counted
// their memory. Counting it again as Send does would let stalled readers use up
// the budget of other requests.
func (r *Request) SendEvents(events []byte) error {
	// If the connection is closed, Write says so.
	_ = http.NewResponseController(r.W).SetWriteDeadline(r.Limits.deadline(len(events)))
	if _, err := r.W.Write(events); err != nil {
		return err
	}
	if err := r.Flush(); err != nil {
		return err
	}
	// With HTTP/2 the deadline would end a stream that pauses.
	return http.NewResponseController(r.W).SetWriteDeadline(time.Time{})
}

// Bearer returns the bearer token of a request, or "".
func Bearer(r *http.Request) string {
	// The scheme is not case-sensitive (RFC 9110, 11.1).
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimLeft(token, " ")
}
