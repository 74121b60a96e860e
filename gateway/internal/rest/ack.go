package rest

import (
	"context"
	"encoding/base64"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/internal/batchitem"
	"github.com/mortarmq/mortarmq/internal/boundedjson"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/multireceive"
	"github.com/mortarmq/mortarmq/wire/workflow"
)

// ackBytesMax limits the body of an ack, a nack or an extend, which may contain
// results and logs. It allows for clients that escape every non-ASCII
// character, which makes a result up to three times as long.
const ackBytesMax = 16 << 20

// madeCallsHeader carries one digit for each receipt of an ack. A 1 means that
// the job's handler has made workflow calls, such as saving a step, during this
// delivery (wire.FlagAckMadeCalls).
const madeCallsHeader = "Mortarmq-Made-Calls"

// ackBody is the body of an ack.
type ackBody struct {
	receipts
	Results  map[string]batchitem.Text `json:"results" max:"1024"` // by receipt
	Encoding string                    `json:"results_encoding"`
	Next     *nextReceive              `json:"next"`
}

// readPlain is a fast decoder for the ack bodies that the client libraries
// write. Package json takes several times as long for receipts and results. For
// any other body, readPlain returns false and leaves b unchanged.
func (b *ackBody) readPlain(data []byte) bool {
	var plain ackBody
	ok := boundedjson.Fields(data, func(quoted, text []byte) (ok bool) {
		switch {
		case string(quoted) == `"receipts"` && plain.Receipts == nil:
			plain.Receipts, ok = boundedjson.PlainStrings[client.Receipt](text, wire.MaxReceiveMsgs)
		case string(quoted) == `"next"` && plain.Next == nil:
			ok = httpio.DecodeJSON(text, &plain.Next) == nil
		case string(quoted) == `"logs"` && plain.Logs == nil:
			ok = httpio.DecodeJSON(slices.Concat([]byte(`{"logs":`), text, []byte("}")), &plain.receipts) == nil
		case string(quoted) == `"results_encoding"`:
			plain.Encoding, ok = boundedjson.PlainString(text)
		case string(quoted) == `"results"` && plain.Results == nil:
			plain.Results = map[string]batchitem.Text{}
			ok = boundedjson.Fields(text, plain.addPlainResult)
		}
		return ok
	})
	if ok {
		*b = plain
	}
	return ok
}

// addPlainResult adds a member of the object results, if its value is a string.
func (b *ackBody) addPlainResult(quoted, text []byte) bool {
	receipt, isReceipt := boundedjson.PlainString(quoted)
	content, isText := boundedjson.PlainString(text)
	b.Results[receipt] = batchitem.Text{Content: content, Given: true}
	return isReceipt && isText
}

// nextReceive is the field next of an ack. It has the parameters of a receive
// that is made together with the ack, and that does not wait.
type nextReceive struct {
	Group string `json:"group,omitempty"`
	receiveFields
	queueList
}

// receiveFields are the parameters shared by the receives that are described in
// a JSON body: an ack's next, and a receive on several queues.
type receiveFields struct {
	Max       *int   `json:"max,omitempty"`
	Ahead     *int   `json:"ahead,omitempty"`
	Lease     string `json:"lease,omitempty"`
	Worker    string `json:"worker,omitempty"`
	MustExist bool   `json:"must_exist,omitempty"`
	KeyRuns   bool   `json:"key_runs,omitempty"`
}

func (n *receiveFields) query() url.Values {
	query := url.Values{"lease": {n.Lease}, "worker": {n.Worker}, "must_exist": {strconv.FormatBool(n.MustExist)}}
	query.Set("key_runs", strconv.FormatBool(n.KeyRuns))
	if n.Max != nil {
		query.Set("max", strconv.Itoa(*n.Max))
	}
	if n.Ahead != nil {
		query.Set("ahead", strconv.Itoa(*n.Ahead))
	}
	return query
}

// acked is the response to an ack.
type acked struct {
	outcomes
	Next        []delivery     `json:"next,omitzero"` // nil unless a receive has succeeded
	NextMore    bool           `json:"next_more,omitempty"`
	NextRefused []refusedEntry `json:"next_refused,omitempty"`
}

func (r request) ack() error {
	var body ackBody
	if err := r.decodeUpTo(ackBytesMax, &body); err != nil {
		return err
	}
	if body.Receipts == nil {
		return errNoReceipts
	}
	ctx, err := r.withMadeCalls(client.WithLogs(r.Context(), body.Logs), body.Receipts)
	if err != nil {
		return err
	}
	if len(body.Results) == 0 && body.Next == nil {
		return r.replySettled(r.Caller.Ack(ctx, r.topic, body.Receipts))
	}
	jobs, err := body.completions()
	if err != nil {
		return err
	}
	// If the worker may get no jobs, or the port is short of memory, skip the
	// receive but still apply the acks.
	if body.Next == nil || r.isOfOlderWorker() || r.RoomForAnswer() != nil {
		return r.replySettled(r.Caller.AckResults(ctx, r.topic, jobs))
	}
	return r.ackAndReceive(ctx, jobs, body.Next)
}

func (r request) withMadeCalls(ctx context.Context, receipts []client.Receipt) (context.Context, error) {
	digits := r.Header.Get(madeCallsHeader)
	if digits == "" {
		return ctx, nil
	}
	if len(digits) != len(receipts) || strings.Trim(digits, "01") != "" {
		return nil, service.Invalid("%s must have a 0 or a 1 for each receipt; no job was acknowledged", madeCallsHeader)
	}
	madeCalls := make(map[client.Receipt]bool, len(receipts))
	for i, receipt := range receipts {
		madeCalls[receipt] = digits[i] == '1'
	}
	return context.WithValue(ctx, workflow.MadeCallsKey{}, madeCalls), nil
}

func (r request) ackAndReceive(ctx context.Context, jobs []client.Completion, next *nextReceive) error {
	o, call, err := r.nextOptions(next)
	if err != nil {
		return service.Invalid("next: %s; no job was acknowledged", service.FailureOf(err).Message)
	}
	if call != nil {
		ctx = context.WithValue(ctx, multireceive.CallKey{}, call)
	}
	errs, ds, err := r.Caller.AckAndReceive(ctx, r.topic, jobs, o)
	if ds == nil || r.ReserveDeliveries(ds) != nil {
		r.Caller.GiveBack(o, ds)
		return r.replySettled(errs, err)
	}
	answer := acked{outcomes: settled(errs), Next: []delivery{}, NextMore: hasMore(ds), NextRefused: r.refusedEntries(call)}
	if !r.deliver(answer, "next", ds, servedEntry(call)) {
		r.Caller.GiveBack(o, ds)
	}
	return nil
}

// nextOptions validates an ack's next and converts it to receive options. call
// is nil unless next lists several queues instead of using the ack's topic.
func (r request) nextOptions(next *nextReceive) (o client.ReceiveOptions, call *multireceive.Call, err error) {
	query := next.query()
	query.Set("group", next.Group)
	o, err = r.receiveOptions(query)
	switch {
	case err != nil || next.Queues == nil && next.Order == "":
	case next.Group != "":
		err = service.Invalid("with queues, each entry names its own group")
	default:
		call, err = next.call(next.Lease)
	}
	return o, call, err
}

// completions pairs each receipt with its result. It rejects a result whose key
// is not among the receipts, because the intended job would be settled without
// its result.
func (b *ackBody) completions() (jobs []client.Completion, err error) {
	if b.Encoding != "" && b.Encoding != api.EncodingBase64 {
		return nil, service.Invalid("results_encoding must be base64, or be left out; no job was acknowledged")
	}
	jobs = make([]client.Completion, len(b.Receipts))
	unused := maps.Clone(b.Results)
	for i, receipt := range b.Receipts {
		result := b.Results[string(receipt)]
		delete(unused, string(receipt))
		jobs[i].Receipt = receipt
		switch {
		case !result.Given:
		case b.Encoding == "":
			jobs[i].Result = append([]byte{}, result.Content...)
		default:
			if jobs[i].Result, err = base64.StdEncoding.DecodeString(result.Content); err != nil {
				return nil, service.Invalid("the result of receipt %d is not base64: %v; no job was acknowledged", i+1, err)
			}
		}
	}
	if len(unused) > 0 {
		return nil, service.Invalid("results has the key %.100q, which is not in receipts; no job was acknowledged", slices.Min(slices.Collect(maps.Keys(unused))))
	}
	return jobs, nil
}
