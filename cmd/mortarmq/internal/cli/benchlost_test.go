//go:build linux || darwin

package cli

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	stdnet "net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: bench also removes its topic if the answer to the DECLARE that created
// it was lost.
func TestBenchRemovesItsTopicAfterALostAnswer(t *testing.T) {
	t.Parallel()
	b := newMemoryBroker(t)
	l := newLossyProxy(t, b.addr)
	var errs testkit.Buffer
	e := Env{
		Args:   strings.Fields("bench --runs 1 --seconds 0.05 --size 16 --loads 1x1 --addr " + l.addr),
		Stdout: &bytes.Buffer{}, Stderr: &errs, Getenv: b.getenv,
	}
	if code := e.Run(context.Background()); code != exitOK || strings.Contains(errs.String(), "was there") {
		t.Errorf("exit %d: %s", code, errs.String())
	}
	if out, _ := b.run("topics list"); out != "" || !l.lost.Load() {
		t.Errorf("the topics are %q, an answer was lost: %v", out, l.lost.Load())
	}
}

// lossyProxy is a proxy before a broker. It drops the first answer that reports
// a created topic, and ends its connection.
type lossyProxy struct {
	addr string
	lost atomic.Bool
}

func newLossyProxy(t *testing.T, broker string) *lossyProxy {
	t.Helper()
	in, err := stdnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &lossyProxy{addr: in.Addr().String()}
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for {
			c, err := in.Accept()
			if err != nil {
				return
			}
			s, err := stdnet.Dial("tcp", broker)
			if err != nil {
				c.Close()
				continue
			}
			tasks.Go(func() {
				io.Copy(s, c)
				s.Close()
			})
			tasks.Go(func() {
				l.forwardUntilLost(c, s)
				c.Close()
				s.Close()
			})
		}
	})
	t.Cleanup(func() {
		in.Close()
		tasks.Wait()
	})
	return l
}

// forwardUntilLost forwards frames to c until the one that is dropped.
func (l *lossyProxy) forwardUntilLost(c io.Writer, s io.Reader) {
	for {
		frame := make([]byte, 4)
		if _, err := io.ReadFull(s, frame); err != nil {
			return
		}
		frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame))...)
		if _, err := io.ReadFull(s, frame[4:]); err != nil {
			return
		}
		var ok wire.OK
		var r wire.DeclareResult
		if wire.Op(frame[4]) == wire.OpOK && ok.Decode(frame[5:]) == nil && ok.RequestOp == wire.OpDeclare &&
			r.Decode(ok.Result) == nil && r.Created == wire.DeclareCreated && l.lost.CompareAndSwap(false, true) {
			return
		}
		if _, err := c.Write(frame); err != nil {
			return
		}
	}
}
