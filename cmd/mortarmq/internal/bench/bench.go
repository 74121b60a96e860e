// Package bench has the measurements of mortarmq bench: publishing, consuming
// in a group, working on a queue, and the limit of the device.
//
// A Run is one measurement on one topic at one node, and adds its results to
// the figures of earlier runs. The caller finds the leader, creates and removes
// the topic, repeats runs and prints the figures.
package bench

import (
	"context"
	"crypto/tls"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// Run says where and what to measure.
type Run struct {
	// The load generator connects with these. It follows no leader.
	Addr         string
	ConnectFlags uint16
	Token        string
	TLS          *tls.Config // nil without TLS

	// Dial returns a client for a consumer, a worker or a paced producer.
	Dial func(context.Context) (*client.Client, error)

	Topic       string
	Partitions  uint16
	Size        int     // of a value, in bytes
	HeaderBytes int     // 0, or HeaderMin at least
	Seconds     float64 // after the warm-up
}

// Load is a number of connections and the number of requests in flight on each.
type Load struct{ Connections, InFlight int }

// Figures are the results of all runs with one load. Each list has messages per
// second, one value for each run that measures it.
type Figures struct {
	Published []float64
	Consumed  []float64               // by a partitioned group
	Worked    []float64               // by workers
	Latency   *hdrhistogram.Histogram // in microseconds
}

// NewFigures returns empty figures for n loads.
func NewFigures(n int) []Figures {
	all := make([]Figures, n)
	for i := range all {
		all[i].Latency = newHistogram()
	}
	return all
}

const latencyMicrosMax = 60_000_000

func newHistogram() *hdrhistogram.Histogram { return hdrhistogram.New(1, latencyMicrosMax, 3) }

// RefusedError is an ERR that the load generator got.
type RefusedError struct {
	Code    wire.Code
	Message string
}

func (e RefusedError) Error() string { return e.Code.String() + ": " + e.Message }

// NoBrokerError means that the load generator reached no broker, or lost it.
type NoBrokerError struct{ error }

func (e NoBrokerError) Unwrap() error { return e.error }
