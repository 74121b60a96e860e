// Package caller recognizes the HTTP port by the remote address of a connection
// or request. A client cannot choose that address: it comes from the socket, or
// from a node that has proved that it knows the cluster's secret.
package caller

import "strings"

const (
	// HTTPPort is the name under which a follower's HTTP port connects to the
	// leader's client port.
	HTTPPort = "the HTTP port"
	// OverHTTP follows the address of a caller for whom the HTTP port sends a
	// request to the admin handler.
	OverHTTP = " over HTTP"

	// inProcess is pipe.Addr, which deterministic packages cannot import.
	inProcess = "in-process:0"
)

// IsHTTPPort reports whether a connection to the client port comes from another
// node's HTTP port, or from this process.
func IsHTTPPort(remote string) bool {
	return remote == inProcess || strings.HasPrefix(remote, HTTPPort)
}

// IsOverHTTP reports whether an admin request comes from a node's HTTP port.
func IsOverHTTP(remote string) bool { return strings.Contains(remote, OverHTTP) }
