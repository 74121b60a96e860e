package gateway

import (
	"context"
	"net/http"
	"strings"

	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/wire"
	wireapi "github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/lineage"
	"github.com/mortarmq/mortarmq/wire/reason"
)

// checkNodeStatus adds the node's lineage, the id of its data's history, to the
// response headers. It returns a failure if the caller must use another node:
// either the request lists this lineage as rejected, or the node is detached
// (removed or cut off) from its cluster. Otherwise, until release is called,
// the request's context is cancelled if the node becomes detached.
func (s *Server) checkNodeStatus(r *httpio.Request) (release func(), f *service.Failure) {
	node := s.options.NodeStatus.Load()
	if node.Header != nil {
		r.W.Header()[wireapi.LineageHeader] = node.Header
	}
	f = checkLineage(node.Lineage, r.Header[wireapi.RejectLineagesHeader])
	if f == nil && node.Attached.Err() != nil {
		f = service.FailureOf(context.Cause(node.Attached))
	}
	if f != nil {
		// Behind a load balancer or a shared DNS name, the client can reach
		// another node only over a new connection.
		r.W.Header().Set("Connection", "close")
		return nil, f
	}
	return r.InterruptAfter(node.Attached), nil
}

// checkLineage returns a failure if own, the node's lineage (the id of its
// data's history), is in rejected, the lineages that the request's header says
// the client will not use. The node does not remember that list, so a caller
// affects only its own request.
func checkLineage(own string, rejected []string) *service.Failure {
	if rejected == nil {
		return nil
	}
	// The node does not know its lineage (the id of its data's history) yet, so
	// fail the request. If it waited instead, the node might execute it later,
	// even if the lineage turns out to be one that the client rejects.
	if own == "" {
		const text = "the broker is starting, and does not know its lineage yet: try again"
		return &service.Failure{Status: http.StatusServiceUnavailable, Code: wire.CodeMetadataReadOnly, Reason: reason.Starting, Message: text}
	}
	for id := range strings.SplitSeq(strings.Join(rejected, ","), ",") {
		if strings.TrimSpace(id) == own {
			text := lineage.TextRejected(own)
			return &service.Failure{Status: http.StatusServiceUnavailable, Code: wire.CodeStaleLeaderEpoch, Reason: reason.RetiredLineage, Message: text}
		}
	}
	return nil
}
