//go:build linux || darwin

package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/driver"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store"
)

// broker is a real broker with its admin port on a test server.
type broker struct {
	t      *testing.T
	driver *driver.Driver
	addr   string
	server *httptest.Server
	token  string
	client *client.Client
}

func newBroker(t *testing.T, o Options, token string) *broker {
	t.Helper()
	h, err := driver.Open(driver.Options{
		DataDir: t.TempDir(), ListenClient: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler),
		Node: node.Config{
			NewClusterID: [16]byte{1}, Version: "test", Session: session.Config{TokenDigests: o.TokenDigests},
			Settings: op.Settings{DeliveryMaxAttempts: 2, RetryBackoffBaseMs: 100, PartitionDefaultCount: 2},
			Store:    store.Options{NodeID: 1, JournalFileBytes: 4 << 20, ReservePercent: -1, ReserveBytes: -1},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- h.Run(context.Background()) }()
	b := &broker{t: t, driver: h, addr: h.ClientAddr(), server: httptest.NewServer(Handler(h, o)), token: token}
	t.Cleanup(func() {
		if b.client != nil {
			b.client.Close()
		}
		h.Stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		b.server.Close()
		h.Close()
	})
	b.client, err = client.Dial(context.Background(), client.Options{Addrs: []string{b.addr}, Token: token})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// call makes a request and decodes the answer's body. It returns the status.
func (b *broker) call(method, path, token string, body any) int {
	b.t.Helper()
	req, err := http.NewRequest(method, b.server.URL+path, nil)
	if err != nil {
		b.t.Fatal(err)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	return b.do(req, body)
}

func (b *broker) do(req *http.Request, body any) int {
	b.t.Helper()
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	if body != nil {
		if err := json.Unmarshal(data, body); err != nil {
			b.t.Fatalf("%s %s: %v in %s", req.Method, req.URL, err, data)
		}
	}
	return resp.StatusCode
}

// get is call for a GET that must succeed.
func (b *broker) get(path string, body any) {
	b.t.Helper()
	if status := b.call("GET", path, "", body); status != http.StatusOK {
		b.t.Fatalf("GET %s: %d %+v", path, status, body)
	}
}

func (b *broker) publish(topic string, n int) {
	b.t.Helper()
	ctx := context.Background()
	p, err := b.client.Producer(ctx, topic, client.ProducerOptions{})
	if err != nil {
		b.t.Fatal(err)
	}
	for i := range n {
		if _, err := p.Publish(ctx, client.Message{Key: fmt.Append(nil, i), Value: fmt.Append(nil, "value ", i)}); err != nil {
			b.t.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		b.t.Fatal(err)
	}
}

// consume runs a consumer until it has handled n messages. Calls of handle do
// not overlap, even for different partitions.
func (b *broker) consume(topic, group string, n int, handle func(*client.Delivery) error) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	c, err := b.client.Consumer(ctx, topic, group, client.ConsumerOptions{RetryBackoffMax: time.Second})
	if err != nil {
		b.t.Fatal(err)
	}
	var handled atomic.Int64
	var handling sync.Mutex
	enough := make(chan struct{})
	go func() {
		select {
		case <-enough:
			c.Stop(ctx)
		case <-ctx.Done():
		}
	}()
	err = c.Run(ctx, func(_ context.Context, d *client.Delivery) error {
		handling.Lock()
		defer handling.Unlock()
		err := handle(d)
		if handled.Add(1) == int64(n) {
			close(enough)
		}
		return err
	})
	if err != nil {
		b.t.Fatalf("%d of %d messages: %v", handled.Load(), n, err)
	}
}

var errBad = errors.New("bad")

// scrape returns the samples of a scrape by their name and labels.
func (b *broker) scrape() map[string]float64 {
	b.t.Helper()
	resp, err := http.Get(b.server.URL + "/metrics")
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	p := expfmt.NewTextParser(model.UTF8Validation)
	families, err := p.TextToMetricFamilies(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		b.t.Fatalf("%s %v", resp.Status, err)
	}
	samples := map[string]float64{}
	for name, f := range families {
		for _, m := range f.Metric {
			key := name
			for _, l := range m.Label {
				key += " " + l.GetName() + "=" + l.GetValue()
			}
			switch {
			case m.Gauge != nil:
				samples[key] = m.Gauge.GetValue()
			case m.Counter != nil:
				samples[key] = m.Counter.GetValue()
			case m.Histogram != nil:
				samples[key] = float64(m.Histogram.GetSampleCount())
			}
		}
	}
	return samples
}
