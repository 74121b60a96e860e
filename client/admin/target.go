package admin

import (
	"context"
	stdnet "net"
	"net/http"
	"net/netip"
	"net/url"
	"time"
)

// lookupWait is how long a request waits to learn whether a name stands for
// several nodes. After that it dials the name, which may take longer.
const lookupWait = time.Second

// target is the admin port of one node.
type target struct {
	addr string     // as in Options.Addrs, which is also the name for TLS
	ip   netip.Addr // set if addr is the name of several nodes
}

// targets returns the ports among which the leader's is sought.
func (c *Client) targets(ctx context.Context) (list []target) {
	if addrs := c.options.Addrs; len(addrs) == 1 && c.dialsDirectly(addrs[0]) {
		if nodes := c.nodesOfName(ctx, addrs[0]); len(nodes) > 1 {
			return nodes
		}
	}
	for _, addr := range c.options.Addrs {
		list = append(list, target{addr: addr})
	}
	return list
}

// nodesOfName returns a target for each address of a name. A dialer would take
// the first one that accepts a connection, which even a hung node does.
func (c *Client) nodesOfName(ctx context.Context, addr string) (nodes []target) {
	ctx, cancel := context.WithTimeout(ctx, lookupWait)
	defer cancel()
	host, _, _ := stdnet.SplitHostPort(addr) // Validate has checked it
	ips, _ := c.lookUp(ctx, "ip", host)      // the dial reports a failure
	for _, ip := range ips {
		// An address of the other family is usually the same machine.
		if ip.Unmap().Is4() == ips[0].Unmap().Is4() {
			nodes = append(nodes, target{addr, ip.Unmap()})
		}
	}
	return nodes
}

func (c *Client) dialsDirectly(addr string) bool {
	if c.options.Transport != nil {
		return false
	}
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: c.options.scheme(), Host: addr}})
	return proxy == nil && err == nil
}

// targetKey finds the target of a request in its context.
type targetKey struct{}

func dialTarget(ctx context.Context, network, addr string) (stdnet.Conn, error) {
	if to, _ := ctx.Value(targetKey{}).(target); to.ip.IsValid() {
		_, port, _ := stdnet.SplitHostPort(addr)
		addr = stdnet.JoinHostPort(to.ip.String(), port)
	}
	return new(stdnet.Dialer).DialContext(ctx, network, addr)
}
