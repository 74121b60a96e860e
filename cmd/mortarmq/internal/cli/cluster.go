package cli

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/node/admin"
	"github.com/mortarmq/mortarmq/wire"
)

// leaderWait is how long the search for the leader waits for the other nodes
// after one has answered. A node may stand still.
var leaderWait = time.Second

// findLeader asks all admin ports at once. It returns that of the leader or, if
// none says that it leads, of another node.
func (c *call) findLeader(ctx context.Context, addrs []string) (string, error) {
	type answer struct {
		addr string
		body admin.Broker
		err  error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, len(addrs))
	for _, addr := range addrs {
		go func() {
			a := answer{addr: addr}
			a.err = c.requestOnce(ctx, addr, http.MethodGet, "/v1/broker", nil, &a.body)
			answers <- a
		}()
	}
	var best answer
	var errs []error
	for range addrs {
		switch a := <-answers; {
		case a.err != nil:
			errs = append(errs, a.err)
		case best.addr == "":
			best = a
			time.AfterFunc(leaderWait, cancel)
		case a.body.LeaderEpoch > best.body.LeaderEpoch, a.body.LeaderEpoch == best.body.LeaderEpoch && a.body.Role == "leader":
			best = a
		}
	}
	if best.addr == "" {
		return "", errors.Join(errs...)
	}
	return best.addr, nil
}

// requestLeader sends a request to the one of several admin ports that belongs
// to the leader. again reports whether another node may do better, and the
// request has changed nothing.
func (c *call) requestLeader(ctx context.Context, addrs []string, method, path string, query url.Values, body any) (again bool, err error) {
	if c.leaderAdmin == "" {
		if c.leaderAdmin, err = c.findLeader(ctx, addrs); err != nil {
			return false, err
		}
	}
	if err = c.requestOnce(ctx, c.leaderAdmin, method, path, query, body); err == nil {
		return false, nil
	}
	c.leaderAdmin = ""
	var r refusal
	if errors.As(err, &r) {
		return r.name == wire.CodeStaleLeaderEpoch.String() || r.name == wire.CodeMetadataReadOnly.String(), err
	}
	return method == http.MethodGet && ctx.Err() == nil && errors.As(err, new(noBrokerError)), err
}

func leaderTransferFlags(f *pflag.FlagSet, c *call) {
	c.values = f.String("to", "", "id of the node that is to lead; without it, any follower that has everything")
}

func leaderTransfer(ctx context.Context, c *call) error {
	var l admin.Leader
	if err := c.change(ctx, http.MethodPost, "/v1/leader/transfer", url.Values{"to": {*c.values.(*string)}}, &l); err != nil {
		return err
	}
	t := c.table()
	t.row(l.LeaderID, l.LeaderEpoch)
	return t.print()
}

// peerColumns are the columns of broker status --peers.
var peerColumns = []string{"node_id", "role", "connected", "leader_epoch", "flushed_op", "lag", "last_heard_ms", "client_addr"}

func brokerStatusFlags(f *pflag.FlagSet, c *call) {
	c.values = f.Bool("peers", false, "print a line for each node of the cluster instead")
}

func (c *call) peerTable(peers []admin.Peer) *table {
	t := c.tableOf(peerColumns)
	for _, p := range peers {
		t.row(p.NodeID, p.Role, p.Connected, cellOf(p.LeaderEpoch), cellOf(p.FlushedOp), cellOf(p.Lag), cellOf(p.LastHeardMs), p.ClientAddr)
	}
	return t
}

// cellOf returns the cell of a value that may be missing.
func cellOf[T any](v *T) any {
	if v == nil {
		return emptyCell{}
	}
	return *v
}

// electionError is an error that the next leader may not have. A command waits
// for that one as for a broker that is starting.
type electionError struct{ error }

func (e electionError) Unwrap() error { return e.error }

func (electionError) Is(target error) bool { return target == errStarting }
