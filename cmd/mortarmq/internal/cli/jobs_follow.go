package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/terminal"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// jobFollowOptions are the flags of jobs follow.
type jobFollowOptions struct{ name, after string }

func jobsFollowFlags(f *pflag.FlagSet, c *call) {
	o := &jobFollowOptions{}
	c.values = o
	f.Func("name", "select the job by this `name` instead of its id", setJobName(&o.name))
	f.StringVar(&o.after, "after", "", "begin after the event with this `cursor`, which --json prints")
}

var jobsFollowCommand = command{name: "jobs follow", args: "QUEUE [JOB]", summary: "print a job's stream until the job ends",
	run: jobsFollow, flags: jobsFollowFlags, columns: columnList("type cursor span step child index key value state"), columnsFlag: "--json",
	details: "String chunks are concatenated, and any other chunk gets its own line. Resets, gaps and the status go to standard error.\n" +
		"--json prints each event as a line. The exit status is 1 if the stream ends in any state other than done. It uses --addr."}

func jobsFollow(ctx context.Context, c *call) error {
	o := c.values.(*jobFollowOptions)
	queue, id := c.args[0], strings.Join(c.args[1:], "")
	switch _, err := wire.ParseJobID(id); {
	case (len(c.args) == 1) == (o.name == ""):
		return usagef("name one job, by its id or with --name")
	case err != nil && o.name == "":
		return usagef("%.60q: %v", id, err)
	}
	cl, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	if o.name != "" {
		named, err := cl.Job(ctx, queue, "", client.JobOptions{Name: o.name})
		if err != nil {
			return err
		}
		id = named.ID
	}

	p := streamPrinter{c: c, printed: map[uint64]uint64{}}
	defer p.endLine()
	for event, err := range cl.Stream(ctx, queue, id, client.StreamOptions{After: o.after}) {
		if err != nil {
			return err
		}
		if err := p.print(&event); err != nil {
			return err
		}
		if event.Type == api.StreamEnd && event.State != api.JobDone {
			return fmt.Errorf("job %s is %s", id, event.State)
		}
	}
	return nil
}

// streamPrinter prints the chunks of a job's stream to stdout, and its other
// events to stderr.
type streamPrinter struct {
	c       *call
	printed map[uint64]uint64 // the number of chunks printed, by span (a group of chunks that a reset discards together)
	inLine  bool              // the output does not end with a newline
}

func (p *streamPrinter) print(e *api.StreamEvent) error {
	if p.c.json {
		return p.c.jsonEncoder(&p.c.output).Encode(e)
	}
	switch e.Type {
	case api.StreamChunk:
		p.printed[e.Span]++
		return p.printChunk(e.Value)
	case api.StreamStatus:
		p.note("status %s: %s", e.Key, e.Value)
	case api.StreamGap:
		p.note("gap: chunks are missing here")
	case api.StreamReset:
		if e.Span == 0 {
			p.endLine()
			p.note("reset: all chunks above are void")
		} else if n := p.printed[e.Span]; n > 0 {
			p.endLine()
			p.note("reset: a retry has taken back %s above", plural(n, "chunk"))
		}
	}
	return nil
}

// printChunk prints a JSON string without quotes or a newline, so that a
// model's tokens join into running text. Any other JSON value gets its own
// line.
func (p *streamPrinter) printChunk(value json.RawMessage) error {
	var text string
	if string(value) == "null" || json.Unmarshal(value, &text) != nil {
		p.endLine()
		text = string(value) + "\n"
	}
	if text != "" {
		p.inLine = !strings.HasSuffix(text, "\n")
	}
	return p.c.printResult([]byte(text))
}

func (p *streamPrinter) note(format string, args ...any) {
	if terminal.Is(p.c.Stdout) { // end the line only on a terminal, so that redirected output gets no extra line break
		p.endLine()
	}
	p.c.notef(format, args...)
}

func (p *streamPrinter) endLine() {
	if p.inLine {
		p.inLine = false
		_ = p.c.printResult([]byte("\n")) // if stdout is closed, printing the next chunk reports that
	}
}
