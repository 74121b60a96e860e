package gateway

import "net/http"

// HandlerOf returns the handler of a port.
func HandlerOf(s *Server) http.Handler { return s.http.Handler }

// ServeOn is Serve for any listener.
var ServeOn = serveOn
