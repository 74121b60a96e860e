package admin

import (
	"context"
	"fmt"
	stdnet "net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
)

// Goal: of the nodes behind one name, the client finds one that responds. It
// follows a change of the name, and leaves a node that has stopped.
func TestNameOfSeveralNodes(t *testing.T) {
	port := "0"
	var ips []netip.Addr
	var nodes []*httptest.Server
	for id := 1; id <= 4; id++ {
		ip := fmt.Sprint("127.0.0.", id)
		l, err := stdnet.Listen("tcp", ip+":"+port)
		if err != nil {
			t.Skip("the test needs one port on several loopback addresses: ", err)
		}
		_, port, _ = stdnet.SplitHostPort(l.Addr().String())
		node := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if id == 1 { // it is hung
				<-r.Context().Done()
			}
			fmt.Fprintf(w, `{"node_id": %d, "version": %q}`, id, r.Host)
		})}}
		node.Start()
		defer node.Close()
		ips, nodes = append(ips, netip.MustParseAddr(ip)), append(nodes, node)
	}

	name := "localhost:" + port
	c, _ := New(Options{Addrs: []string{name}})
	reaches := func(id int, records ...netip.Addr) {
		t.Helper()
		c.lookUp = func(context.Context, string, string) ([]netip.Addr, error) { return records, nil }
		if b, err := c.Broker(t.Context()); err != nil || int(b.NodeID) != id || b.Version != name {
			t.Fatalf("with %v, node %d responds as %q: %v", records, b.NodeID, b.Version, err)
		}
	}
	reaches(2, ips[0], ips[1])
	reaches(3, ips[0], ips[2])
	nodes[2].Close()
	reaches(4, ips[2], ips[3])
}
