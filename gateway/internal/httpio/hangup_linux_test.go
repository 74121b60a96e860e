package httpio

import (
	"io"
	stdnet "net"
	"net/http/httptest"
	"testing"
)

// Goal: a caller that has hung up gets no delivery, although net/http has not
// ended the request's context yet.
func TestDeliverAfterHangUp(t *testing.T) {
	listener, err := stdnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	caller, err := stdnet.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer caller.Close()
	socket, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	deliver := func() bool {
		in := httptest.NewRequestWithContext(WithSocket(t.Context(), socket.(Socket)), "POST", "/", nil)
		r := &Request{Request: in, W: httptest.NewRecorder(), Limits: &Limits{BytesMax: 1 << 20}}
		defer r.End()
		return r.DeliverBytes(ContentType{"text/plain"}, []byte("a job"))
	}

	if _, err := io.WriteString(caller, "its next request"); err != nil {
		t.Fatal(err)
	}
	if !deliver() {
		t.Error("a caller that waits has got nothing")
	}
	caller.Close()
	if _, err := io.Copy(io.Discard, socket); err != nil { // until the close has arrived
		t.Fatal(err)
	}
	if deliver() {
		t.Error("the delivery went to a closed connection")
	}
}
