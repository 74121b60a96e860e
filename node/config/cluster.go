package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	stdnet "net"
	"os"
	"slices"
	"strings"
)

// Peer is a node of the cluster, as the key peers has it.
type Peer struct {
	ID         uint16 `json:"id"`
	Addr       string `json:"addr"`
	ClientAddr string `json:"client_addr"`
}

// clusterNodes is how many nodes a cluster has.
const clusterNodes = 3

// secretMin is the length of the shortest secret, in bytes.
const secretMin = 16

// resolveCluster reads the keys of a cluster. Without peers it has one node.
func (c *Config) resolveCluster(env environment) error {
	if err := unmarshalStrict(c.values["peers"].text, &c.Peers); err != nil {
		return fmt.Errorf(`peers: %w: each node is {"id": 1, "addr": "HOST:PORT", "client_addr": "HOST:PORT"}`, err)
	}
	if err := unmarshalStrict(c.values["leader_priority"].text, &c.LeaderPriority); err != nil {
		return fmt.Errorf("leader_priority: %w: it is a list of node ids", err)
	}
	switch {
	case c.LocalCluster: // each node checks the rest
		return c.resolveLocal()
	case c.Grow && len(c.Peers) == 0:
		return errors.New("--grow-to-cluster is for a node of a cluster: set peers")
	case c.Shrink && len(c.Peers) > 0:
		return errors.New("--shrink-and-accept-data-loss makes a single node: remove peers")
	}
	if err := c.resolvePeerTLS(); err != nil {
		return err
	}
	path := c.values["cluster_secret_file"].text
	if len(c.Peers) == 0 {
		if len(c.LeaderPriority) > 0 {
			return errors.New("leader_priority: a single node has no peers: remove it, or set peers")
		}
		c.ListenPeer = ""
		return nil
	}
	var ids []uint16
	for _, p := range c.Peers {
		if p.ID == 0 || slices.Contains(ids, p.ID) {
			return fmt.Errorf("peers: each node needs an id of its own, from 1 on; %d is not", p.ID)
		}
		ids = append(ids, p.ID)
		for _, a := range []string{p.Addr, p.ClientAddr} {
			if err := checkAddr("peers", a); err != nil {
				return err
			}
		}
	}
	if len(ids) != clusterNodes {
		return fmt.Errorf("peers: has %d nodes: a cluster has three, and a single node has no peers", len(ids))
	}
	if err := c.resolveNodeID(env); err != nil {
		return err
	}
	switch {
	case !slices.Contains(ids, c.NodeID):
		return fmt.Errorf("peers: lacks this node, node_id %d", c.NodeID)
	case path == unset || path == "":
		return errors.New("cluster_secret_file: a cluster needs one: a file with the same random text on every node")
	}
	c.warnOfClientAddrs()
	if len(c.LeaderPriority) == 0 {
		c.LeaderPriority = ids
	}
	for _, id := range c.LeaderPriority {
		if !slices.Contains(ids, id) {
			return fmt.Errorf("leader_priority: node %d is not in peers", id)
		}
	}
	secret, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("cluster_secret_file: %w", err)
	}
	if c.ClusterSecret = c.secretOf(path, secret); len(c.ClusterSecret) < secretMin {
		return fmt.Errorf("cluster_secret_file: %s has fewer than %d characters", path, secretMin)
	}
	return checkAddr("listen_peer", c.ListenPeer)
}

// warnOfClientAddrs names each client_addr to which no client can be sent. It
// only warns, because such addresses were always accepted.
func (c *Config) warnOfClientAddrs() {
	for i, p := range c.Peers {
		host, port, _ := stdnet.SplitHostPort(p.ClientAddr)
		same := slices.IndexFunc(c.Peers[:i], func(q Peer) bool { return strings.EqualFold(q.ClientAddr, p.ClientAddr) })
		var why string
		switch {
		case host == "" || stdnet.ParseIP(host).IsUnspecified():
			why = "names no host"
		case strings.Trim(port, "0") == "":
			why = "has port 0"
		case same >= 0:
			why = fmt.Sprintf("is that of node %d too", c.Peers[same].ID)
		default:
			continue
		}
		c.warnf("peers: client_addr %q of node %d %s: clients are sent there while that node leads, so set the address at which they reach it",
			p.ClientAddr, p.ID, why)
	}
}

// unmarshalStrict decodes text and refuses fields that it does not know.
func unmarshalStrict(text string, v any) error {
	d := json.NewDecoder(bytes.NewReader([]byte(text)))
	d.DisallowUnknownFields()
	return d.Decode(v)
}
