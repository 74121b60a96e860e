// Package caller says whether a request comes from a part of the broker itself.
// A client cannot claim that: the origin is set within the process, or by a
// node that has proved that it knows the cluster's secret.
package caller

import "context"

// Origin is where a request comes from.
type Origin uint8

// The origins.
const (
	// External is a client of the admin port or the client port.
	External Origin = iota
	// HTTPPort is a node's HTTP port, which acts for one of its callers. It
	// audits their reads itself, because they share connections and pages.
	HTTPPort
	// InternalClient is a call on a client connection that is shared by the
	// callers of an HTTP port, or belongs to the program around the broker.
	InternalClient
)

type originKey struct{}

// With returns the context for a request with that origin.
func With(ctx context.Context, o Origin) context.Context {
	return context.WithValue(ctx, originKey{}, o)
}

// Of returns the origin of a request.
func Of(ctx context.Context) Origin {
	o, _ := ctx.Value(originKey{}).(Origin)
	return o
}
