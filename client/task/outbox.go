package task

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/batchitem"
	"github.com/mortarmq/mortarmq/internal/joboption/optiontext"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Outbox runs a statement in the caller's transaction of PostgreSQL. Its
// parameters are $1, $2 and so on. See docs/guide/outbox.md.
type Outbox func(ctx context.Context, sql string, args ...any) error

// InTx returns the Outbox of a transaction: InTx(tx.ExecContext) with
// database/sql, and InTx(tx.Exec) with pgx.
func InTx[Result any](exec func(context.Context, string, ...any) (Result, error)) Outbox {
	return func(ctx context.Context, sql string, args ...any) error {
		_, err := exec(ctx, sql, args...)
		return err
	}
}

const insertRow = "INSERT INTO mortarmq_outbox (queue, key, value, options, new_queue) VALUES ($1, nullif($2, ''), $3, $4::text::jsonb, $5::text::jsonb)"

func (o Outbox) publisher(queue string, spec api.TopicSpec) Publisher {
	return func(ctx context.Context, m client.Message) (client.Result, error) {
		if err := o.insert(ctx, queue, spec, &m); err != nil {
			return client.Result{}, fmt.Errorf("mortarmq: the outbox: %w", err)
		}
		return client.Result{}, nil
	}
}

func (o Outbox) insert(ctx context.Context, queue string, spec api.TopicSpec, m *client.Message) error {
	// An error now is better than a parked row later.
	if err := checkMessage(m); err != nil {
		return err
	}

	options := optiontext.Fields(m)
	var headers []api.Header
	for _, h := range m.Headers {
		text, encoding := sqlText([]byte(h.Value))
		headers = append(headers, api.Header{Name: h.Name, Value: text, ValueEncoding: encoding})
	}
	options["headers"] = headers
	key, keyEncoding := sqlText(m.Key)
	value, valueEncoding := sqlText(m.Value)
	for name, text := range map[string]string{"id": m.ID, "key_encoding": keyEncoding, "value_encoding": valueEncoding} {
		if !utf8.ValidString(text) { // JSON would make different ids the same
			return fmt.Errorf("the %s is not UTF-8", name)
		}
		if text != "" {
			options[name] = text
		}
	}

	optionsJSON, _ := json.Marshal(options) // both have only plain values
	specJSON, _ := json.Marshal(spec)
	return o(ctx, insertRow, queue, key, value, string(optionsJSON), string(specJSON))
}

// checkMessage returns why any broker would refuse m, or nil.
func checkMessage(m *client.Message) error {
	options := optiontext.Fields(m)
	lookUp := func(name string) (string, bool) { return fmt.Sprint(options[name]), options[name] != nil }
	return cmp.Or(batchitem.Check(m), batchitem.ReadOptions(new(client.Message), optiontext.Batch, lookUp))
}

// sqlText uses base64 only for what PostgreSQL's text cannot hold. So a key has
// one spelling in all languages, by which the relay keeps its order.
func sqlText(b []byte) (text, encoding string) {
	if utf8.Valid(b) && bytes.IndexByte(b, 0) < 0 {
		return string(b), ""
	}
	return base64.StdEncoding.EncodeToString(b), api.EncodingBase64
}
