package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/keyword"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/nodeid"
)

const (
	// podsMax is the highest node id that belongs to a StatefulSet.
	podsMax = 5
	// scalePause is the pause before a failed step of nodes scale is retried.
	scalePause = time.Second
)

// podIDs has the node ids for each allowed number of replicas.
var podIDs = map[string]nodeid.Set{"1": {1}, "3": {1, 2, 3}, "5": {1, 2, 3, 4, 5}}

// errCannotScale marks a permanent failure, which is not retried.
var errCannotScale = errors.New("the size cannot change")

// scaling is the state of the command nodes scale, which makes the cluster's
// membership match a Kubernetes StatefulSet. Pod N is node N+1 (packaging.md,
// "Changing the chart's size"). Each step of the command starts from the live
// membership, so it can be repeated.
type scaling struct {
	fromFile string
	domain   string
	timeout  time.Duration

	call   *call
	admin  *admin.Client
	pods   nodeid.Set
	former nodeid.Set // the node ids of the pods before the change of size
	news   string     // the last progress message, so that it is not printed twice
}

type scaleStep func(context.Context, api.Nodes) error

func nodesScaleFlags(f *pflag.FlagSet, c *call) {
	s := &scaling{call: c}
	c.values = s
	f.StringVar(&s.fromFile, "from-file", "", "for prepare: a file with the current number of replicas; if it is missing, the size is unchanged")
	f.StringVar(&s.domain, "domain", "", "suffix of the pods' host names; nodes with other host names are left alone")
	f.Var((*units.DurationFlag)(&s.timeout), "timeout", "give up after this long, such as 10m; 0 means no limit")
}

var nodesScaleCommand = command{name: "nodes scale", args: "STEP REPLICAS", summary: "make the voters follow a StatefulSet; the Helm chart runs it",
	run: nodesScale, flags: nodesScaleFlags,
	details: "The nodes 1 to REPLICAS become the voters. Each STEP waits until it is done, and can be repeated.\n" +
		"prepare demotes the pods that will stop. invite permits new pods to join.\n" +
		"finish promotes the new pods, and removes the stopped pods."}

func nodesScale(ctx context.Context, c *call) error {
	s := c.values.(*scaling)
	name, replicas := keyword.Fold(c.args[0]), c.args[1]
	step := map[string]scaleStep{"prepare": s.prepare, "invite": s.invite, "finish": s.finish}[name]
	s.pods = podIDs[replicas]
	switch {
	case step == nil:
		return usagef("STEP must be prepare, invite or finish, not %q", name)
	case s.pods == nil:
		return usagef("REPLICAS must be 1, 3 or 5, not %q", replicas)
	case name == "prepare":
		if err := s.readFormer(); err != nil {
			return err
		}
		// If the size is unchanged, contact no node. The cluster may be down,
		// and this may be the upgrade that fixes it.
		if s.former.Equal(s.pods) {
			c.notef("the size stays %s", replicas)
			return nil
		}
	}
	if s.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.timeout)
		defer cancel()
	}
	return s.repeat(ctx, step)
}

// readFormer sets s.former from the number of replicas in --from-file. A
// missing file means that the size is unchanged: the chart of 0.6.0 wrote no
// file, and an upgrade from it cannot change the size.
func (s *scaling) readFormer() error {
	if s.fromFile == "" {
		return usagef("prepare needs --from-file")
	}
	text, err := os.ReadFile(s.fromFile)
	if errors.Is(err, os.ErrNotExist) {
		s.former = s.pods
		return nil
	}
	if err != nil {
		return err
	}
	s.former = podIDs[strings.TrimSpace(string(text))]
	if s.former == nil {
		return usagef("--from-file: %s must contain 1, 3 or 5", s.fromFile)
	}
	return nil
}

// repeat retries step until it succeeds or returns errCannotScale. It also
// retries when the broker rejects a request, because pods get new
// configurations and secrets at different times.
func (s *scaling) repeat(ctx context.Context, step scaleStep) error {
	for {
		// Create a new client for each try, because a client stays with a node
		// that responds, even if that node has no leader.
		a, err := s.call.adminClient(ctx)
		if err != nil {
			return err
		}
		s.admin = a
		nodes, err := a.Nodes(ctx)
		if err == nil {
			err = step(ctx, nodes)
		}
		if err == nil || errors.Is(err, errCannotScale) {
			return err
		}
		if ctx.Err() == nil {
			s.report("waiting: " + errorText(err))
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the step is not finished in time: %w", s.call.adminError(err))
		case <-time.After(scalePause):
		}
	}
}

func (s *scaling) report(news string) {
	if news != s.news {
		s.news = news
		s.call.notef("%s", news)
	}
}

// prepare runs before the StatefulSet changes. It demotes the pods that will be
// stopped.
func (s *scaling) prepare(ctx context.Context, nodes api.Nodes) error {
	if nodes.Revision == 0 {
		if err := checkLeaderAnswered(nodes); err != nil {
			return err
		}
		return fmt.Errorf("%w: the log has recorded no membership: first let all pods restart with growable", errCannotScale)
	}
	if err := s.checkOutsiders(nodes); err != nil {
		return fmt.Errorf("%w: %w", errCannotScale, err)
	}
	// When growing, do not wait for a leader: the new pods may be the missing
	// voters that an election needs.
	if len(s.pods) > len(s.former) {
		return nil
	}
	return s.setVoters(ctx)
}

// invite permits the new pods to join the cluster. It runs while they start,
// because a pod is not ready until it has joined.
func (s *scaling) invite(ctx context.Context, nodes api.Nodes) error {
	if err := checkLeaderAnswered(nodes); err != nil {
		return err
	}
	for _, id := range s.pods {
		if roleOf(nodes, id) != "" {
			continue
		}
		// Force overrides the broker's rejection of new standbys under
		// restart_wait_ms=never. That rule is meant for permanent standbys, and
		// these nodes are about to become voters.
		if _, err := s.admin.AddNode(ctx, id, admin.AddNodeOptions{Force: true}); err != nil {
			return err
		}
		s.report(fmt.Sprintf("node %d may join", id))
	}
	return nil
}

// finish runs after the StatefulSet has changed. It promotes the new pods, and
// removes those that have stopped.
func (s *scaling) finish(ctx context.Context, nodes api.Nodes) error {
	if err := errors.Join(checkLeaderAnswered(nodes), s.checkOutsiders(nodes)); err != nil {
		return err
	}
	if !s.pods.Equal(nodes.Voters()) {
		if err := s.setVoters(ctx); err != nil {
			return err
		}
	}
	for _, n := range nodes.Items {
		if s.pods.Has(n.NodeID) || !s.isPod(n) {
			continue
		}
		// A running node may still relay clients to the leader, which it cannot
		// do once it is removed.
		if n.State != "disconnected" {
			return fmt.Errorf("node %d has not stopped", n.NodeID)
		}
		if _, err := s.admin.RemoveNode(ctx, n.NodeID, admin.RemoveNodeOptions{}); err != nil {
			return err
		}
		s.report(fmt.Sprintf("node %d is removed, and erasure no longer reaches its data: delete its volume", n.NodeID))
	}
	return nil
}

func (s *scaling) setVoters(ctx context.Context) error {
	_, err := s.admin.SetVoters(ctx, s.pods, admin.SetVotersOptions{Progress: s.report})
	return err
}

// isPod reports whether a node belongs to the StatefulSet. A node that has
// never connected has no address, so only its id decides.
func (s *scaling) isPod(n api.Node) bool {
	return n.NodeID <= podsMax && (n.Addr == "" || strings.Contains(n.Addr, s.domain+":"))
}

// checkOutsiders returns an error if scaling would promote or demote a node
// outside the StatefulSet, such as a standby in a second site.
func (s *scaling) checkOutsiders(nodes api.Nodes) error {
	for _, n := range nodes.Items {
		switch {
		case s.isPod(n):
		case n.Role == membership.Voter.String():
			return fmt.Errorf("node %d at %s is a voter, and no pod: make only pods the voters with mortarmq voters set", n.NodeID, n.Addr)
		case s.pods.Has(n.NodeID):
			return fmt.Errorf("node %d at %s has the id of a pod: remove it, and add it again with an id above %d", n.NodeID, n.Addr, podsMax)
		}
	}
	return nil
}

// checkLeaderAnswered returns an error unless the list of nodes came from the
// leader. Another node's list may be outdated.
func checkLeaderAnswered(nodes api.Nodes) error {
	if nodes.NodeID != nodes.LeaderID {
		return fmt.Errorf("node %d reaches no leader", nodes.NodeID)
	}
	return nil
}
