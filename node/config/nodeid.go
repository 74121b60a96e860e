package config

import (
	"fmt"
	stdnet "net"
	"strconv"
	"strings"
)

// resolveNodeID finds this node among the peers, unless node_id is set. So all
// three nodes can have the same configuration.
func (c *Config) resolveNodeID(env environment) error {
	if c.values["node_id"].source != "default" {
		return nil
	}
	// These have always meant node 1 without the key, so a guess is not enough.
	source := c.values["peers"].source
	meansFirst := source == "file" || source == "program"
	p, ok := env.findSelf(c.Peers, !meansFirst)
	switch {
	case ok:
		c.NodeID = p.ID
		c.values["node_id"] = value{text: strconv.Itoa(int(p.ID)), number: int64(p.ID), source: "hostname"}
	case !meansFirst:
		return fmt.Errorf("node_id: the host name %q is not that of exactly one node in peers: set node_id (%s), or the host name",
			env.hostName, variableName("node_id"))
	}
	return nil
}

// findSelf returns the peer whose addr has this machine's name. With byOrdinal
// the number of a pod counts too.
func (env environment) findSelf(peers []Peer, byOrdinal bool) (Peer, bool) {
	var named []Peer
	for _, p := range peers {
		if host, _, _ := stdnet.SplitHostPort(p.Addr); sameHost(host, env.hostName) {
			named = append(named, p)
		}
	}
	if len(named) == 1 {
		return named[0], true
	}
	// The pods of a StatefulSet are NAME-0, NAME-1 and NAME-2. Other machines
	// are as often counted from 1.
	if !byOrdinal || env.variables["KUBERNETES_SERVICE_HOST"] == "" {
		return Peer{}, false
	}
	pod, _, _ := strings.Cut(env.hostName, ".")
	for i, p := range peers {
		if strings.HasSuffix(pod, "-"+strconv.Itoa(i)) {
			return p, true
		}
	}
	return Peer{}, false
}

// sameHost reports whether two names are equal, but for a domain that only one
// of them has.
func sameHost(a, b string) bool {
	if a == "" || b == "" || stdnet.ParseIP(a) != nil {
		return false
	}
	a = strings.ToLower(strings.TrimSuffix(a, ".")) + "."
	b = strings.ToLower(strings.TrimSuffix(b, ".")) + "."
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}
