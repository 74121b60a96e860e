// Package api holds the JSON bodies of the admin port (admin-api.md, "Admin
// port"). Package node/admin sends them, and package client/admin reads them.
// A body only gains fields.
package api

// Error is the body of a reply that reports an error.
type Error struct {
	Code    string `json:"code"`
	Name    string `json:"name"`
	Message string `json:"message"`
	// Partial means that a part of the change was made before the error.
	Partial bool `json:"partial,omitempty"`
	// Reason tells errors apart that share a code (errors.md, "Reasons").
	Reason string `json:"reason,omitempty"`
	// OutcomeUnknown means that a request to the HTTP port may have had its
	// effect.
	OutcomeUnknown bool `json:"outcome_unknown,omitempty"`
}

// List is a body with items.
type List[T any] struct {
	Items []T `json:"items"`
}
