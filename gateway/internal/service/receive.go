package service

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/authn"
	"github.com/mortarmq/mortarmq/wire"
)

// Receive leases messages of a shared group. If ctx ends, messages that still
// arrive are given back without an attempt.
func (c Caller) Receive(ctx context.Context, topic string, o client.ReceiveOptions) (ds []*client.Delivery, err error) {
	ctx, cancel := context.WithTimeout(ctx, o.Wait+c.options.Timeout)
	defer cancel()
	o.Anonymous = true // all callers share a connection
	if o.Wait > 0 {
		defer context.AfterFunc(c.draining, cancel)()
		var stop func()
		ctx, stop = c.Identity.WhileValid(ctx)
		defer stop()
	}
	c.auditReceive(ctx, topic)
	err = c.withClient(ctx, key{c.Token, forReceiving}, func(cl *client.Client) (err error) {
		ds, err = cl.Receive(ctx, topic, o)
		return err
	})
	if err != nil && ctx.Err() != nil && (c.draining.Err() != nil || authn.Lapse(ctx) != nil) {
		return nil, nil // the caller polls again, at another node or with a new token
	}
	return ds, err
}

// GiveBack releases messages that their receiver has not got. No attempt is
// counted. If that fails, their leases expire. o is what the receive has asked
// for: with an id, the caller may have got the messages from another node.
func (c Caller) GiveBack(o client.ReceiveOptions, ds []*client.Delivery) {
	if len(ds) == 0 {
		return
	}
	ctx, cancel := c.withTimeout(c.closing)
	defer cancel()
	nacks := make([]client.Nack, len(ds))
	for i, d := range ds {
		nacks[i] = client.Nack{Receipt: d.Receipt, NackOptions: client.NackOptions{Unseen: true, UnlessRepeated: o.ID != ""}}
	}
	_ = c.withClient(ctx, key{c.Token, forReceiving}, func(cl *client.Client) error {
		cl.NackAll(ctx, nacks)
		return nil
	})
}

// ErrReceipt is the error of a receipt that is malformed, or of another topic.
var ErrReceipt = Invalid("this is no receipt of this topic: pass the one that came with the message, unchanged")

// Ack settles messages. It returns an error for each receipt, or one for all.
func (c Caller) Ack(ctx context.Context, topic string, receipts []client.Receipt) ([]error, error) {
	return settle(ctx, c, topic, receipts, func(r client.Receipt) client.Receipt { return r }, (*client.Client).AckAll)
}

// AckAndReceive is AckResults, and leases messages that are ready. next is nil
// if that receive has failed or was not made.
func (c Caller) AckAndReceive(ctx context.Context, topic string, jobs []client.Completion, o client.ReceiveOptions,
) (errs []error, next []*client.Delivery, err error) {
	o.Anonymous = true // as in Receive
	c.auditReceive(ctx, topic)
	send := func(cl *client.Client, ctx context.Context, valid []client.Completion) []error {
		acks, ds, err := cl.AckAndReceive(ctx, valid, topic, o)
		if err == nil {
			next = append([]*client.Delivery{}, ds...)
		}
		return acks
	}
	errs, err = settle(ctx, c, topic, jobs, func(j client.Completion) client.Receipt { return j.Receipt }, send)
	if err != nil {
		c.GiveBack(o, next)
		return nil, nil, err
	}
	return errs, next, nil
}

// Nack gives messages back. Its results are those of Ack.
func (c Caller) Nack(ctx context.Context, topic string, nacks []client.Nack) ([]error, error) {
	return settle(ctx, c, topic, nacks, func(n client.Nack) client.Receipt { return n.Receipt }, (*client.Client).NackAll)
}

// Extend sets the deadlines of messages. Its results are those of Ack.
func (c Caller) Extend(ctx context.Context, topic string, extensions []client.Extension) ([]error, error) {
	return settle(ctx, c, topic, extensions, func(e client.Extension) client.Receipt { return e.Receipt }, (*client.Client).ExtendAll)
}

// ReportProgress is Extend with the progress of jobs.
func (c Caller) ReportProgress(ctx context.Context, topic string, reports []client.ProgressReport) ([]error, error) {
	return settle(ctx, c, topic, reports, func(r client.ProgressReport) client.Receipt { return r.Receipt }, (*client.Client).ReportProgress)
}

// Lease returns a duration as package client takes a lease. There 0 stands for
// the lease of the group.
func Lease(d time.Duration) time.Duration {
	if d == 0 {
		return client.NoLease
	}
	return d
}

// settle calls send with those entries whose receipts are of the topic. The
// broker itself takes a receipt whatever topic the request names.
func settle[E any](ctx context.Context, c Caller, topic string, entries []E, receipt func(E) client.Receipt,
	send func(*client.Client, context.Context, []E) []error,
) ([]error, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	q, err := c.Cached(ctx, topic)
	if err != nil {
		return nil, err
	}
	errs := make([]error, len(entries))
	valid := make([]E, 0, len(entries))
	fresh := false
	for i, e := range entries {
		r, malformed := wire.ParseReceipt(string(receipt(e)))
		if malformed == nil && r.TopicID != q.TopicID && !fresh {
			// The topic may have been made anew through another node.
			if q, err = c.Renewed(ctx, topic); err != nil {
				return nil, err
			}
			fresh = true
		}
		if malformed != nil || r.TopicID != q.TopicID {
			errs[i] = ErrReceipt
		} else {
			valid = append(valid, e)
		}
	}
	if len(valid) == 0 {
		return errs, nil
	}

	var results []error
	err = c.withClient(ctx, key{c.Token, forReceiving}, func(cl *client.Client) error {
		results = send(cl, ctx, valid)
		return commonError(len(results), func(i int) error { return results[i] })
	})
	if err != nil {
		return nil, err
	}
	for i := range errs {
		if errs[i] == nil {
			errs[i], results = results[0], results[1:]
		}
	}
	return errs, nil
}
