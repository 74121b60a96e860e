//go:build linux || darwin

package gateway_test

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/server"
)

// BenchmarkDrain reads a backlog of 250-byte events as a batch subscriber does:
// each request acknowledges one batch, and receives the next. An operation is
// one event. cpu-ns/op is the processor time of broker and client together,
// which depends little on the disk or on other programs.
func BenchmarkDrain(b *testing.B) {
	const backlog, keys, published = 100_000, 10, 1000
	n := startNode(b, server.Options{}, nil)
	n.makeLog()
	for first := 0; first < backlog; first += published {
		var batch strings.Builder
		for i := first; i < first+published; i++ {
			fmt.Fprintf(&batch, `{"key": "%d", "value": {"number": %d, "text": "%0220d"}, "headers": {"mortarmq-event-id": "%036[2]d"}}`, i%keys, i, 0)
		}
		n.post("orders/batch", batch.String()).has("failed", "0")
	}

	groups := 0
	for _, order := range []string{"", "key"} {
		for _, size := range []int{100, 1000} {
			b.Run(fmt.Sprintf("order=%s/max=%d", order, size), func(b *testing.B) {
				b.ReportAllocs()
				d := drainer{b: b, caller: n.caller, size: size}
				began := processorTime(b)
				for d.events < b.N {
					groups++
					d.group = fmt.Sprint("g", groups)
					n.do("PUT", "/v1/topics/orders/groups/"+d.group, toJSON(object{"order": order})).ok()
					d.readUntil(min(d.events+backlog, b.N))
				}
				b.ReportMetric(float64(processorTime(b)-began)/float64(d.events), "cpu-ns/op")
				b.ReportMetric(float64(d.events)/float64(d.requests), "events/request")
			})
		}
	}
}

func processorTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// drainer is a client that decodes no JSON, so that it adds little to the
// broker's time.
type drainer struct {
	caller
	b     *testing.B
	group string
	size  int

	events, requests int
	response         bytes.Buffer
}

// readUntil receives and acknowledges events until d.events reaches total.
func (d *drainer) readUntil(total int) {
	var receipts [][]byte
	for d.events < total {
		if len(receipts) == 0 {
			receipts = d.request(fmt.Sprintf("receive?group=%s&max=%d&key_runs=true&wait=1s", d.group, d.size), nil)
		} else {
			const body = `{"receipts": ["%s"], "next": {"group": %q, "max": %d, "key_runs": true}}`
			receipts = d.request("ack", fmt.Appendf(nil, body, bytes.Join(receipts, []byte(`","`)), d.group, d.size))
		}
		d.events += len(receipts)
	}
}

// request returns the receipts in the response. They are valid until the next
// call.
func (d *drainer) request(path string, body []byte) (receipts [][]byte) {
	resp, err := d.http.Post(d.url+"/v1/topics/orders/"+path, "", bytes.NewReader(body))
	if err != nil {
		d.b.Fatal(err)
	}
	defer resp.Body.Close()
	d.requests++
	d.response.Reset()
	if _, err := d.response.ReadFrom(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		d.b.Fatal(err, d.response.String())
	}
	for rest := d.response.Bytes(); ; {
		_, after, found := bytes.Cut(rest, []byte(`receipt":"`))
		if !found {
			return receipts
		}
		var receipt []byte
		receipt, rest, _ = bytes.Cut(after, []byte(`"`))
		receipts = append(receipts, receipt)
	}
}
