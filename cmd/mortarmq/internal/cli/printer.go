package cli

import (
	"bufio"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/internal/terminal"
	"github.com/mortarmq/mortarmq/wire/api"
)

// printer prints messages in one of the formats of sub and tail.
type printer struct {
	out    *bufio.Writer
	json   *json.Encoder // writes to out, one line per message
	format string
	line   []byte

	toTerminal bool
}

func newPrinter(c *call, format string) (*printer, error) {
	if c.json {
		format = "json"
	}
	switch format {
	case "plain", "tsv", "json":
		p := &printer{out: bufio.NewWriterSize(&c.output, 256<<10), format: format, toTerminal: terminal.Is(c.Stdout)}
		p.json = c.jsonEncoder(p.out)
		return p, nil
	}
	return nil, usagef("--format must be plain, tsv or json, not %q", format)
}

// message is a message as sub and tail print it.
type message struct {
	Topic       string     `json:"topic,omitempty"` // set by dump only
	TopicID     uint16     `json:"topic_id,omitempty"`
	Partition   uint16     `json:"partition"`
	Sequence    api.Uint64 `json:"sequence"`
	Attempt     uint16     `json:"attempt,omitempty"` // set by sub only
	Time        string     `json:"time,omitempty"`    // empty if an older broker does not send it
	ProducerID  api.Uint64 `json:"producer_id"`
	ProducerSeq api.Uint64 `json:"producer_seq"`
	api.Content
	key, value []byte
	headers    headersCell
	priority   string // "" for normal
	options    api.Options
}

func (p *printer) record(r *api.Record) error {
	key, value, err := r.Bytes()
	if err != nil {
		return fmt.Errorf("message %d of partition %d: %w", r.Sequence, r.Partition, err)
	}
	return p.print(&message{
		Partition: r.Partition, Sequence: r.Sequence, Time: r.Time, ProducerID: r.ProducerID, ProducerSeq: r.ProducerSeq,
		key: key, value: value, headers: r.Headers, priority: r.Priority, options: r.Options,
	})
}

func (p *printer) print(m *message) error {
	switch p.format {
	case "tsv":
		line := tsv([]any{m.Partition, m.Sequence, m.Attempt, m.Time, m.ProducerID, m.ProducerSeq, bytesCell(m.key), bytesCell(m.value), m.headers})
		if p.toTerminal {
			line = terminal.Escape(line)
		}
		_, err := fmt.Fprintln(p.out, line)
		return err
	case "json":
		m.Content = api.MakeContent(m.key, m.value)
		m.Headers = m.headers
		m.Priority = m.priority
		m.Options = m.options
		return p.json.Encode(m)
	}
	if p.toTerminal {
		text := strings.ReplaceAll(string(m.value)+"\n", "\r\n", "\n")
		_, err := p.out.WriteString(terminal.Escape(text))
		return err
	}
	p.line = append(append(p.line[:0], m.value...), '\n')
	_, err := p.out.Write(p.line)
	return err
}
