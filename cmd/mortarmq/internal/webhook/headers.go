package webhook

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/mortarmq/mortarmq/client"
)

// passedOn has the headers of a job that a server's middleware looks for, each
// with the values that are sent.
var passedOn = map[string]*regexp.Regexp{
	// Publishers that come from AMQP put "utf-8" here, which servers refuse.
	"content-encoding": regexp.MustCompile(`^(?i: *((x-)?gzip|deflate|br|zstd|compress) *(,|$))+$`),
	"traceparent":      printable,
	"tracestate":       printable,
	"baggage":          printable,
}

var printable = regexp.MustCompile(`^[ -~]+$`)

// setHeaders describes a job. What its publisher has chosen is percent-encoded,
// and becomes a header of its own only if passedOn allows it. Otherwise a
// publisher could set Authorization or Host.
func (e *Endpoint) setHeaders(h http.Header, queue string, d *client.Delivery) error {
	h.Set("User-Agent", "mortarmq")
	h.Set("Content-Type", contentType(d))
	h.Set("Mortarmq-Queue", escape(queue))
	h.Set("Mortarmq-Attempt", strconv.Itoa(d.Attempt))
	h.Set("Mortarmq-Failures", strconv.Itoa(d.Failures()))
	h.Set("Mortarmq-Max-Attempts", strconv.Itoa(d.MaxAttempts))
	if len(d.Key) > 0 {
		h.Set("Mortarmq-Key", escape(string(d.Key)))
	}
	if task := d.Task(); task != "" {
		h.Set("Mortarmq-Task", escape(task))
	}
	var pairs []string
	for _, header := range d.Headers() {
		pairs = append(pairs, escape(header.Name)+"="+escape(header.Value))
		if valid := passedOn[strings.ToLower(header.Name)]; valid != nil && valid.MatchString(header.Value) {
			h.Add(header.Name, header.Value)
		}
	}
	if pairs != nil {
		h.Set("Mortarmq-Headers", strings.Join(pairs, "&"))
	}

	id, now := webhookID(queue, d), time.Now()
	h.Set(standardwebhooks.HeaderWebhookID, id)
	h.Set(standardwebhooks.HeaderWebhookTimestamp, strconv.FormatInt(now.Unix(), 10))
	if e.Signer == nil {
		return nil
	}
	signature, err := e.Signer.Sign(id, now, d.Value)
	h.Set(standardwebhooks.HeaderWebhookSignature, signature)
	return err
}

// escape writes a space as %20, which decoders of paths and of forms both read.
func escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// webhookID is the same for all attempts at a job, and for no other job.
func webhookID(queue string, d *client.Delivery) string {
	if id := d.JobID(); id != "" {
		return id
	}
	// The time tells the job from that of an earlier queue with this name.
	sum := sha256.Sum256(fmt.Append(nil, queue, "\x00", d.Partition, d.Sequence, d.Time.UnixMilli()))
	return fmt.Sprintf("msg_%x", sum[:16])
}

// contentType returns that of the job's own header, or else guesses.
func contentType(d *client.Delivery) string {
	for _, h := range d.Headers() {
		if !strings.EqualFold(h.Name, "Content-Type") {
			continue
		}
		if kind, params, err := mime.ParseMediaType(h.Value); err == nil && strings.Contains(kind, "/") {
			return mime.FormatMediaType(kind, params)
		}
	}
	// A line such as 17 is JSON too, but strict parsers of bodies refuse it.
	if text := bytes.TrimSpace(d.Value); json.Valid(text) && (text[0] == '{' || text[0] == '[') {
		return "application/json"
	}
	if utf8.Valid(d.Value) && !bytes.Contains(d.Value, []byte{0}) {
		return "text/plain; charset=utf-8"
	}
	return "application/octet-stream"
}
