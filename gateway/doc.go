// Package gateway is the HTTP port: MortarMQ's own API (docs/reference/http.md)
// and that of Amazon SQS (docs/reference/sqs.md).
//
// Applications should not import it: it is machinery of MortarMQ.
//
// Package broker opens the port with the key listen_http.
//
// The life of a request: its headers choose the API. It is refused if a web
// page of another origin has made it, or if its token is wrong (guard.go). The
// API's codec (internal/rest, internal/sqs) reads it within the bounds of
// internal/httpio, and calls internal/service. That is a client of the broker
// with the caller's token. So rights, quotas and the audit log are those of the
// other ports.
//
// Invariants:
//
//  1. It keeps only caches. Receipts, deadlines, ids and attributes are in the
//     log, so any node may get the next request.
//  2. A request without a valid token or signature never reaches the node.
//  3. A token or secret is never logged, and never part of an answer.
//
// A request of SQS that names an access key is verified here, and then has the
// token that package access derives from that key.
// So is a request for the signed address of a stream (signed.go), with a token
// of package signing. Such an address is never logged.
package gateway
