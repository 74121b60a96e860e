package cli

import (
	"cmp"
	"errors"
	"fmt"
	"sync"

	"github.com/mortarmq/mortarmq/client"
)

// idPrinter prints the job ids of pub --print-ids in the order of the input.
// Answers come in another order if the topic has several partitions.
type idPrinter struct {
	c       *call
	results *resultPrinter // with --wait; it gets the ids in place of the output

	mu      sync.Mutex
	sent    uint64
	printed uint64
	early   map[uint64]string // lines that wait for those before them, by message
	err     error
}

var errNoJobID = errors.New("a message is stored, but has no job id: make the topic a queue with --queue, and use a broker that has job ids")

// expect returns the callback for the next message. It calls next too. p may be
// nil.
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

// print prints the line of a message when it is its turn. One without an id has
// a line too, so that output and input stay side by side.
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
		_, err := fmt.Fprintln(&p.c.output, line)
		p.err = cmp.Or(p.err, err)
	}
}

// failure returns why an id is missing from the output, or nil.
func (p *idPrinter) failure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}
