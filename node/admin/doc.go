// Package admin is the admin port: queries and changes of operators, health and
// metrics, over HTTP (admin-api.md, "Admin port").
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The life of a request: it becomes a query of the node, and the node answers
// it in one turn, so everything in an answer is as of one moment. A scrape of
// /metrics is one query too. Answers are JSON objects whose keys are the
// command line's column names, and lists are under "items". An error has code,
// name and message. Package endpoint has the table of all paths, and routes.go
// gives each its handler. Package internal/metrics has the metrics.
//
// Changes (POST, DELETE) become ops in the log like a client's, and are
// answered when they are applied. They need a client's token if tokens are
// configured (access.go), and so do the contents of messages from another
// machine. Names and numbers need none. Where users are configured, every path
// but those of health asks for a right (access.go). Changes are logged
// (access_audit.go).
//
// In a cluster a request may ask to be answered by the leader. Then it is
// relayed before any of these checks (port_relay.go).
//
// The console's files are served here, too. For it and for scripts, some
// requests are more than one query: they share a snapshot of all topics
// (overview_snapshot.go), whose last hour is kept (history.go), or they search
// page by page (messages_search.go, dlq_search.go).
//
// The cost of a request is bounded: the number of connections and the memory of
// headers (port_listen.go), the memory of answers and the time that a reader
// may take (port_limits.go).
package admin
