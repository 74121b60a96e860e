package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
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
func (c *Config) resolveCluster() error {
	if err := unmarshalStrict(c.values["peers"].text, &c.Peers); err != nil {
		return fmt.Errorf(`peers: %w: each node is {"id": 1, "addr": "HOST:PORT", "client_addr": "HOST:PORT"}`, err)
	}
	if err := unmarshalStrict(c.values["leader_priority"].text, &c.LeaderPriority); err != nil {
		return fmt.Errorf("leader_priority: %w: it is a list of node ids", err)
	}
	switch {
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
	switch {
	case len(ids) != clusterNodes:
		return fmt.Errorf("peers: has %d nodes: a cluster has three, and a single node has no peers", len(ids))
	case !slices.Contains(ids, c.NodeID):
		return fmt.Errorf("peers: lacks this node, node_id %d", c.NodeID)
	case path == unset || path == "":
		return errors.New("cluster_secret_file: a cluster needs one: a file with the same random text on every node")
	}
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

// unmarshalStrict decodes text and refuses fields that it does not know.
func unmarshalStrict(text string, v any) error {
	d := json.NewDecoder(bytes.NewReader([]byte(text)))
	d.DisallowUnknownFields()
	return d.Decode(v)
}
