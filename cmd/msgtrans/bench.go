package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	wire "github.com/mortarmq/mortarmq/wire/msgtrans"

	"github.com/mortarmq/mortarmq/internal/keyword"
)

// loopBytesMax is how many bytes every transport can buffer without blocking
// the writer. The single-goroutine benchmark runs only if its requests in
// flight fit.
const loopBytesMax = 256 << 10

// result holds the measurements from one round of benchmarking one
// implementation.
type result struct {
	perSecond float64
	p99       time.Duration
	cpu       time.Duration // CPU time per request, for client and server together
}

// bench compares msgtrans with a minimal echo (package bare) over the same
// transport. It measures throughput, p99 latency and CPU time per request. The
// implementations alternate in each round.
func bench(ctx context.Context, args []string, out io.Writer) error {
	fs := flags("bench")
	transports := fs.StringSlice("transport", []string{"tcp", "ws", "quic"}, "transports to measure")
	inFlight := fs.IntSlice("in-flight", []int{1, 256}, "numbers of requests in flight to measure")
	sizes := fs.IntSlice("size", []int{100, 65536}, "sizes of the payload in bytes to measure")
	rounds := fs.Int("rounds", 5, "number of rounds; the table shows their median and range")
	each := durationFlag(fs, "each", time.Second, "duration of each round")
	if err := fs.parse(args, 0, "every setting is an option"); err != nil {
		return err
	}
	for i, t := range *transports {
		(*transports)[i] = keyword.Fold(t)
	}
	if err := checkBench(*transports, *inFlight, *sizes, *rounds, *each); err != nil {
		return err
	}
	os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true")
	fmt.Fprintf(out, "%s, %d cores, client and server in one process, %d rounds of %v: median (range)\n",
		runtime.Version(), runtime.GOMAXPROCS(0), *rounds, *each)
	fmt.Fprintf(out, benchRow, "transport", "in flight", "bytes", "of", "requests/s", "range", "p99", "cpu", "of bare")
	for _, t := range *transports {
		for _, size := range *sizes {
			for _, n := range *inFlight {
				if err := ctx.Err(); err != nil {
					return err
				}
				if err := compare(ctx, out, t, size, n, *rounds, *each); err != nil {
					return fmt.Errorf("%s, %d in flight, %d bytes: %w", t, n, size, err)
				}
			}
		}
	}
	return nil
}

// checkBench returns an error for settings that cannot be measured.
func checkBench(transports []string, inFlight, sizes []int, rounds int, each time.Duration) error {
	for _, t := range transports {
		if !slices.Contains([]string{"tcp", "ws", "quic"}, t) {
			return wrong("--transport %q is not one of tcp, ws, quic", t)
		}
	}
	for _, n := range inFlight {
		if n < 1 || n > wire.DefaultPendingRequests {
			return wrong("--in-flight %d is outside 1..%d", n, wire.DefaultPendingRequests)
		}
	}
	for _, n := range sizes {
		if most := wire.DefaultPacketBytesWebSocket - wire.HeaderBytes; n < 0 || n > most {
			return wrong("--size %d is outside 0..%d", n, most)
		}
	}
	switch {
	case rounds < 1:
		return wrong("--rounds %d is less than 1", rounds)
	case each < time.Millisecond:
		return wrong("--each %v is less than a millisecond", each)
	}
	return nil
}

// benchRow has fixed widths, because rows are printed as they are measured.
const benchRow = "%9s  %9v  %6v  %14s  %10v  %17s  %9v  %9v  %7s\n"

// compare prints the rows for one transport, size and number of requests in
// flight.
func compare(ctx context.Context, out io.Writer, transport string, size, inFlight, rounds int, each time.Duration) error {
	payload := make([]byte, size)
	open := []func(context.Context, string, []byte) (*subject, error){openMsgtrans, openBare}
	// The single-goroutine variant needs a transport that reports whether more
	// data has arrived, which WebSocket does not, and that can buffer all
	// requests in flight.
	if transport != "ws" && inFlight*size <= loopBytesMax {
		open = append(open, openLoop)
	}
	results := make([][]result, len(open))
	names := make([]string, len(open))
	for range rounds {
		for i, f := range open {
			s, err := f(ctx, transport, payload)
			if err != nil {
				return err
			}
			r, err := measure(s, inFlight, each)
			s.end()
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			names[i] = s.name
			results[i] = append(results[i], r)
		}
	}
	bare := median(results[1]).perSecond
	for i, rs := range results {
		m := median(rs)
		low, high := rs[0].perSecond, rs[0].perSecond
		for _, r := range rs {
			low, high = min(low, r.perSecond), max(high, r.perSecond)
		}
		fmt.Fprintf(out, benchRow, transport, inFlight, size, names[i], fmt.Sprintf("%.0f", m.perSecond), fmt.Sprintf("%.0f-%.0f", low, high),
			m.p99.Round(time.Microsecond), m.cpu.Round(10*time.Nanosecond), fmt.Sprintf("%.0f %%", 100*m.perSecond/bare))
	}
	return nil
}

func median(rs []result) result {
	sorted := slices.Clone(rs)
	slices.SortFunc(sorted, func(a, b result) int { return int(a.perSecond - b.perSecond) })
	return sorted[len(sorted)/2]
}

// measure runs s for the duration each, after a tenth of that to warm up.
func measure(s *subject, inFlight int, each time.Duration) (result, error) {
	if _, err := burst(s, inFlight, each/10); err != nil {
		return result{}, err
	}
	return burst(s, inFlight, each)
}

func burst(s *subject, inFlight int, length time.Duration) (result, error) {
	if s.loop != nil {
		return burstLoop(s, inFlight, length)
	}
	histograms := make([]*hdrhistogram.Histogram, inFlight)
	errs := make([]error, inFlight)
	var callers sync.WaitGroup
	start, cpu := time.Now(), cpuTime()
	for i := range inFlight {
		h := newHistogram()
		histograms[i] = h
		callers.Go(func() {
			for at := time.Now(); at.Sub(start) < length; {
				if errs[i] = s.call(); errs[i] != nil {
					return
				}
				now := time.Now()
				_ = h.RecordValue(now.Sub(at).Microseconds())
				at = now
			}
		})
	}
	callers.Wait()
	took := time.Since(start)
	all := newHistogram()
	for i, h := range histograms {
		if errs[i] != nil {
			return result{}, errs[i]
		}
		all.Merge(h)
	}
	return newResult(all, took, cpuTime()-cpu), nil
}

// burstLoop measures a single-goroutine implementation. It calls s.loop, which
// makes a fixed number of requests, repeatedly until length has passed.
func burstLoop(s *subject, inFlight int, length time.Duration) (result, error) {
	h := newHistogram()
	start, cpu := time.Now(), cpuTime()
	for time.Since(start) < length {
		if err := s.loop(inFlight, func(d time.Duration) { _ = h.RecordValue(d.Microseconds()) }); err != nil {
			return result{}, err
		}
	}
	return newResult(h, time.Since(start), cpuTime()-cpu), nil
}

func newResult(h *hdrhistogram.Histogram, took, cpu time.Duration) result {
	return result{
		perSecond: float64(h.TotalCount()) / took.Seconds(),
		p99:       time.Duration(h.ValueAtQuantile(99)) * time.Microsecond,
		cpu:       cpu / time.Duration(max(h.TotalCount(), 1)),
	}
}

// newHistogram returns a histogram of microseconds with only two significant
// digits. Each calling goroutine has its own, and 256 larger histograms would
// distort the benchmark.
func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, int64(10*time.Second/time.Microsecond), 2)
}
