package cli

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/terminal"
	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption/optiontext"
)

type pubOptions struct {
	headers   client.Headers
	file      string
	key       string
	separator string
	size      int
	text, raw bool
	rate      float64

	queue      bool
	printIDs   bool
	wait       bool
	id         string
	producerID string
	job        client.Message // the options of every message
	json       jsonInput
}

func pubFlags(f *pflag.FlagSet, c *call) {
	o := &pubOptions{}
	c.values = o
	f.StringVar(&o.file, "file", "", "read this file instead of standard input")
	f.BoolVar(&o.queue, "queue", false, "make the topic a queue, for mortarmq work")
	f.BoolVar(&o.printIDs, "print-ids", false, "print the job id of each message, in the order of the input, instead of the summary")
	f.BoolVar(&o.wait, "wait", false, "wait until the jobs have ended, and print the result of each, in the order of the input, instead of the summary")
	f.StringVar(&o.key, "key", "", "key of every message")
	f.StringVar(&o.separator, "key-separator", "", "split each line at the first occurrence of this text into key and value")
	f.BoolVar(&o.text, "text", false, "end lines at a carriage return too, besides LF and CRLF")
	f.BoolVar(&o.raw, "raw", false, "end lines only at LF, and publish their bytes unchanged, instead of reading them as text")
	for _, row := range optiontext.Rows {
		if row.Switch != nil {
			f.BoolVar(row.Switch(&o.job), row.NameIn(optiontext.Flag), false, row.Help)
			continue
		}
		f.Func(row.NameIn(optiontext.Flag), row.Help, func(text string) error { return row.Parse(&o.job, text, optiontext.Flag) })
	}
	f.Var((*headersFlag)(&o.headers), "header", "a header of every message; may be repeated")
	f.Var((*units.SizeFlag)(&o.size), "size", "publish pieces of this many bytes instead of lines")
	f.Float64Var(&o.rate, "rate", 0, "messages per second; 0 means no limit")
	f.Func("producer-id", "a `name` or number for this input; the same command then stores only the messages that are missing", setName(&o.producerID))
	f.Func("id", "deduplication `id` of a single message; it is not stored if the topic has seen that id within dedup_window_ms", setName(&o.id))
	o.json.flags(f)
}

// isText reports whether the input is decoded as text.
func (o *pubOptions) isText() bool { return !o.raw && o.size == 0 }

func (o *pubOptions) validate() error {
	switch {
	case o.key != "" && o.separator != "":
		return usagef("--key and --key-separator cannot be combined")
	case o.wait && o.printIDs:
		return usagef("--wait and --print-ids cannot be combined: --wait --json prints ids too")
	case o.size != 0 && o.separator != "":
		return usagef("--size and --key-separator cannot be combined")
	case o.size != 0 && o.text:
		return usagef("--size and --text cannot be combined")
	case o.raw && (o.text || o.json.describes):
		return usagef("--raw cannot be combined with --text or --ndjson")
	case o.size < 0 || o.size > wire.MaxValueLen:
		return usagef("--size must be 1 to %d", wire.MaxValueLen)
	case o.json.used() && (o.size != 0 || o.separator != ""):
		return usagef("lines of JSON cannot be combined with --size or --key-separator")
	case o.json.describes && o.json.namesFields():
		return usagef("--ndjson has fixed names of fields: leave it out to name your own")
	case o.job.Delay != 0 && !o.job.At.IsZero():
		return usagef("--at and --delay cannot be combined")
	case o.id != "" && o.json.id != "":
		return usagef("--id and --id-field cannot be combined")
	case len(o.id) > wire.MaxMessageIDLen:
		return usagef("--id must have at most %d bytes", wire.MaxMessageIDLen)
	case o.job.Replace && o.job.Name == "" && !o.json.describes:
		return usagef("--replace needs --name, or --ndjson with names")
	case o.rate < 0:
		return usagef("--rate must not be negative")
	case len(o.key) > wire.MaxKeyLen:
		return usagef("--key must have at most %d bytes", wire.MaxKeyLen)
	}
	return nil
}

// pubAnswerTimeout limits how long an interrupted pub waits for the responses
// to publishes in flight.
const pubAnswerTimeout = time.Second

var pubCommand = command{name: "pub", args: "TOPIC", summary: "publish each line of standard input", run: pub, flags: pubFlags,
	columns: columnList("sent acknowledged deduplicated failed seconds")}

// pub publishes the messages and prints a summary, also after an error or an
// interrupt. It prints no summary if it fails before it has reached a broker.
// After an interrupt it ends within two seconds, even if the input, the broker
// or the disk is stalled.
func pub(ctx context.Context, c *call) error {
	o := c.values.(*pubOptions)
	if err := o.validate(); err != nil {
		return err
	}
	in := c.Stdin
	if o.file != "" {
		f, err := unlessInterrupted(ctx, func() (*os.File, error) { return os.Open(textfile.Path(o.file)) }) // opening a named pipe can block
		switch {
		case errors.Is(err, errInterrupted):
			return err
		case err != nil:
			return usagef("--file: %v", err)
		}
		defer f.Close()
		in = f
	}
	counts := &pubCounts{ctx: ctx}
	if o.printIDs || o.wait {
		counts.ids = &idPrinter{c: c, out: c.bufferedOutput(), early: map[uint64]string{}}
	}
	if o.wait {
		counts.ids.results = &resultPrinter{c: c, added: make(chan struct{}, 1)}
	}
	begin := time.Now()
	err := c.pubInput(ctx, o, in, counts)
	sum := counts.summary()
	switch {
	case ctx.Err() != nil && (err != nil || sum.failed > 0):
		err = errInterrupted
		if sum.failed > 0 {
			err = fmt.Errorf("%w: %s", errInterrupted, unacknowledged(sum.failed))
		}
		err = errors.Join(err, counts.failure())
	case err != nil && !counts.begun:
		return err
	case err != nil && sum.acknowledged > 0:
		err = fmt.Errorf("%w. pub has stopped, and has stored %s", err, plural(sum.acknowledged, "message"))
	}
	if counts.ids != nil {
		return errors.Join(err, counts.ids.flush())
	}
	t := c.table()
	t.row(sum.sent, sum.acknowledged, sum.deduplicated, sum.failed, decimal(time.Since(begin).Seconds(), 3))
	return errors.Join(err, t.print())
}

// unacknowledged returns the error text for n messages whose outcome is
// unknown.
func unacknowledged(n uint64) string {
	if n == 1 {
		return "1 message was not acknowledged; the broker may have stored it"
	}
	return fmt.Sprintf("%d messages were not acknowledged; the broker may have stored some of them", n)
}

// pubInput publishes the messages of in until its end, the first failure or an
// interrupt.
func (c *call) pubInput(ctx context.Context, o *pubOptions, in io.Reader, counts *pubCounts) (err error) {
	cl, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	counts.begun = true
	reading, stopReading := context.WithCancel(ctx)
	defer stopReading()
	if o.wait {
		finish := counts.ids.results.start(ctx, cl, stopReading)
		defer func() {
			if reading.Err() != nil && ctx.Err() == nil { // the result printer has stopped the input, and finish returns its error
				err = counts.failure()
			}
			err = errors.Join(err, finish())
		}()
	}
	// Only jobs in a queue can have a name or a hook, so these options imply
	// --queue.
	o.queue = o.queue || o.job.Name+o.job.OnDead+o.job.OnCancel != ""
	reader := newInterruptibleReader(reading, in)
	if err := o.preview(reader); err != nil {
		return err
	}
	// Read a message before declaring the topic, so that empty or bad input
	// does not create it.
	input := newPubLines(o, reader)
	if !input.scan() {
		return input.err()
	}
	first, err := input.first()
	if err != nil {
		return err
	}
	declare := c.declareTopic
	if o.queue {
		declare = c.declareQueue
	}
	if err := declare(ctx, cl); err != nil {
		return err
	}
	id := producerIDOf(o.producerID)
	p, err := cl.Producer(ctx, c.args[0], client.ProducerOptions{ID: id, Queue: o.queue, OnWait: c.reportWaits(ctx)})
	if err != nil {
		return err
	}
	progress := c.progress(counts)
	load, record := newRepeatableLoad(p, id, counts), counts.recordResult
	publish := load.publish
	if id == 0 {
		publish = func(ctx context.Context, m client.Message) error {
			return p.PublishAsync(ctx, m, counts.ids.expect(record))
		}
	}
	err = pubAll(ctx, o, first, input, publish, counts)
	// Wait for the responses to all messages that were sent, even after an
	// error in the input. After an interrupt, wait only for pubAnswerTimeout. A
	// second interrupt ends the program.
	waiting, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	context.AfterFunc(ctx, func() { time.AfterFunc(pubAnswerTimeout, giveUp) })
	flushErr := p.Close(waiting)
	progress()
	return errors.Join(err, counts.failure(), flushErr, load.end())
}

// reportWaits returns a callback for ProducerOptions.OnWait, which prints why
// publishes are waiting. It skips a reason with the same error code as the
// previous one.
func (c *call) reportWaits(ctx context.Context) func(error) {
	last := wire.CodeOK
	return func(reason error) {
		if code, _ := client.CodeOf(reason); code != last && ctx.Err() == nil {
			last = code
			c.notef("waiting for the broker (%s), trying again", errorText(reason))
		}
	}
}

// pubAll publishes m and the remaining lines. It stops at the first failure,
// because later messages would otherwise be stored without the one that failed.
func pubAll(ctx context.Context, o *pubOptions, m client.Message, lines *pubLines, publish func(context.Context, client.Message) error, n *pubCounts) error {
	for begin := time.Now(); ; {
		if o.rate > 0 {
			due := begin.Add(time.Duration(float64(n.sent.Load()) / o.rate * float64(time.Second)))
			if err := sleepUntil(ctx, due); err != nil {
				return err
			}
		}
		if err := publish(ctx, m); err != nil {
			return fmt.Errorf("message %d: %w", n.sent.Load()+1, err)
		}
		n.sent.Add(1)
		if n.failed.Load() > 0 {
			return nil
		}
		if !lines.scan() {
			return cmp.Or(lines.err(), o.json.checkFieldsSeen())
		}
		var err error
		if m, err = lines.message(); err != nil {
			return err
		}
	}
}

// pubCounts counts the messages of a pub.
type pubCounts struct {
	ctx                                      context.Context
	sent, acknowledged, deduplicated, failed atomic.Uint64
	mu                                       sync.Mutex
	firstError                               error      // the first failure that was not caused by an interrupt
	begun                                    bool       // the broker was reached, so a summary is printed
	ids                                      *idPrinter // nil unless --print-ids or --wait is set
}

// pubSummary holds the counters that pub prints.
type pubSummary struct{ sent, acknowledged, deduplicated, failed uint64 }

// summary returns the counters. After an interrupt, every message without an
// acknowledgement counts as failed.
func (n *pubCounts) summary() pubSummary {
	s := pubSummary{n.sent.Load(), n.acknowledged.Load(), n.deduplicated.Load(), n.failed.Load()}
	if n.ctx.Err() != nil {
		s.failed = s.sent - s.acknowledged
	}
	return s
}

// recordResult counts the result of one publish.
func (n *pubCounts) recordResult(r client.Result, err error) {
	switch {
	case err != nil:
		n.failed.Add(1)
		n.mu.Lock()
		if n.firstError == nil && n.ctx.Err() == nil {
			n.firstError = err
		}
		n.mu.Unlock()
	case r.Deduplicated:
		n.deduplicated.Add(1)
		n.acknowledged.Add(1)
	default:
		n.acknowledged.Add(1)
	}
}

func (n *pubCounts) failure() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.firstError
}

// progress prints the counts once a second if stderr is a terminal. The caller
// ends it with the returned function.
func (c *call) progress(n *pubCounts) func() {
	if !terminal.Is(c.Stderr) {
		return func() {}
	}
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		last := uint64(0)
		for {
			select {
			case <-stop:
				fmt.Fprint(c.Stderr, "\r\x1b[K")
				return
			case <-tick.C:
				acked := n.acknowledged.Load()
				fmt.Fprintf(c.Stderr, "\r\x1b[Ksent %d, acknowledged %d, %d/s", n.sent.Load(), acked, acked-last)
				last = acked
			}
		}
	}()
	return func() { close(stop); <-stopped }
}

// idPrinter prints the job ids of pub --print-ids in the order of the input.
// Responses arrive in a different order if the topic has several partitions.
type idPrinter struct {
	c       *call
	results *resultPrinter // set with --wait; the ids then go to it instead of stdout

	mu      sync.Mutex
	out     *bufio.Writer
	sent    uint64
	printed uint64
	early   map[uint64]string // output lines that wait for earlier lines, by message number
	err     error
}

// idFlushDelay is how long an id waits for others, to share a write with them.
const idFlushDelay = time.Millisecond

var errNoJobID = errors.New("a message is stored, but has no job id: " +
	"publish to a queue (--queue creates one if the name is new)")

// expect reserves the next output line for a message, and returns the callback
// for its publish. The callback prints the job id and then calls next. If p is
// nil, expect returns next.
func (p *idPrinter) expect(next func(client.Result, error)) func(client.Result, error) {
	if p == nil {
		return next
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	number := p.sent
	p.sent++
	return func(r client.Result, err error) {
		p.print(number, r, err)
		next(r, err)
	}
}

// print records the output line of the message with the given number, and
// prints all lines that are now next in input order. A message without a job id
// gets a line too, so that output and input stay aligned.
func (p *idPrinter) print(number uint64, r client.Result, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	id := r.JobID()
	if id == "" && err == nil && r.Sequence != 0 {
		p.err = cmp.Or(p.err, errNoJobID)
	}
	switch {
	case p.results != nil:
		p.early[number] = id
	case !p.c.json:
		p.early[number] = cmp.Or(id, "-")
	case id == "":
		p.early[number] = `{"job":null}`
	default:
		p.early[number] = `{"job":"` + id + `"}`
	}
	for line, ok := p.early[p.printed]; ok; line, ok = p.early[p.printed] {
		delete(p.early, p.printed)
		p.printed++
		if p.results != nil {
			p.results.add(line)
			continue
		}
		if p.out.Buffered() == 0 {
			time.AfterFunc(idFlushDelay, func() { _ = p.flush() }) // the last flush returns the error too
		}
		fmt.Fprintln(p.out, line)
	}
}

// flush writes the buffered lines. It returns why an id is missing from the
// output, or nil.
func (p *idPrinter) flush() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.err, p.out.Flush())
}

// producerIDOf converts the text of --producer-id to a producer id. A positive
// number is used as it is, "" gives 0, and any other text is hashed.
func producerIDOf(text string) uint64 {
	if id, err := strconv.ParseUint(text, 10, 64); text == "" || err == nil && id > 0 {
		return id
	}
	sum := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// keylessRun is how many consecutive messages without a key go to the same
// partition under --producer-id. It must never change, or another release would
// assign the same input to other partitions, and break deduplication.
const keylessRun = 32

// repeatableLoad publishes the input of pub --producer-id. The same input gives
// each message the same partition and producer sequence in every run, so the
// broker deduplicates a repeated run.
//
// The broker responds with SEQ_EXPIRED for a message that it stored long ago,
// and also if it has forgotten the producer. It stores sequences without holes,
// so a later OK in the partition proves that the message is stored. Until then
// the message is in doubt. No message is still in doubt at the end of a
// complete repeat, because each partition's last message is new or within the
// deduplication window.
type repeatableLoad struct {
	producer *client.Producer
	counts   *pubCounts
	keyless  uint64          // counts messages without a key, starting at an offset derived from the producer id
	inDoubt  []atomic.Uint64 // for each partition, the messages that got SEQ_EXPIRED since its last OK
}

func newRepeatableLoad(p *client.Producer, id uint64, n *pubCounts) *repeatableLoad {
	return &repeatableLoad{producer: p, counts: n, keyless: id >> 1 % wire.MaxPartitions * keylessRun, inDoubt: make([]atomic.Uint64, p.Partitions())}
}

func (l *repeatableLoad) publish(ctx context.Context, m client.Message) error {
	part := wire.Partition(m.Key, uint16(len(l.inDoubt)))
	if len(m.Key) == 0 && m.Name != "" {
		part = wire.Partition([]byte(m.Name), uint16(len(l.inDoubt)))
	} else if len(m.Key) == 0 {
		part = uint16(l.keyless / keylessRun % uint64(len(l.inDoubt)))
		l.keyless++
	}
	m.Partition = client.InPartition(part)
	return l.producer.PublishAsync(ctx, m, l.counts.ids.expect(func(r client.Result, err error) {
		if err == nil {
			proven := l.inDoubt[part].Swap(0)
			l.counts.deduplicated.Add(proven)
			l.counts.acknowledged.Add(proven)
		} else if code, _ := client.CodeOf(err); code == wire.CodeSeqExpired {
			l.inDoubt[part].Add(1)
			return
		}
		l.counts.recordResult(r, err)
	}))
}

// end counts the messages that are still in doubt as failed.
func (l *repeatableLoad) end() error {
	n := uint64(0)
	for i := range l.inDoubt {
		n += l.inDoubt[i].Swap(0)
	}
	if l.counts.failed.Add(n) > n || n == 0 { // if other messages have failed, their error is reported instead
		return nil
	}
	return fmt.Errorf("SEQ_EXPIRED: the broker cannot tell whether it has %s: "+
		"this --producer-id was used for a longer input, or was forgotten meanwhile", plural(n, "message"))
}
