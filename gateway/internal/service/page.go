package service

import (
	"context"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// PageRequest says which page of a topic a stream wants.
type PageRequest struct {
	Topic string
	admin.TailOptions
	// Tag tells topics of one name apart. Streams with different tags never
	// share a page.
	Tag string
	// Check asks for Page.Topic even if the page is empty.
	Check bool
}

// Page is a part of a topic. Streams share it, so it must not be changed.
type Page struct {
	api.Tail
	// Topic is the topic of that name just after the read, because a tail does
	// not say which topic it is from. It may be nil if the page is empty.
	Topic *api.Topic
}

// ReadPage reads a page without a group. Streams that want the same page with
// the same token at the same time share one read.
func (c Caller) ReadPage(ctx context.Context, r PageRequest) (Page, error) {
	r.From = slices.Clone(r.From) // the read may outlast this call
	e, err := c.pages.acquireWith(ctx, key{c.Token, fmt.Sprint(r)}, func(k key) (Page, error) {
		defer c.pages.dropIf(func(e *entry[Page]) bool { return e.key == k })
		ctx, cancel := context.WithTimeout(c.draining, c.openTimeout())
		defer cancel()
		return ask(ctx, c, endpoint.Tail.Repeatable, r.read)
	})
	if err != nil {
		return Page{}, err
	}
	defer c.pages.release(e)
	return e.value, nil
}

func (r PageRequest) read(ctx context.Context, a *admin.Client) (Page, error) {
	tail, err := a.Tail(ctx, r.Topic, r.TailOptions)
	isEmpty := len(tail.Items) == 0 && tail.Removed == 0 && len(tail.Next) == len(r.From)
	if err != nil || isEmpty && !r.Check {
		return Page{Tail: tail}, err
	}
	topic, err := a.Topic(ctx, r.Topic)
	return Page{tail, &topic}, err
}
