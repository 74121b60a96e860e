package api

// The headers of the HTTP port that concern lineages (http.md, "Lineage").
const (
	// LineageHeader is on responses. It has the lineage of the node's data, and
	// after a promotion those that it has retired: "ID; retired=ID,ID".
	LineageHeader = "Mortarmq-Lineage"
	// RejectLineagesHeader is on requests. It lists lineages, separated by
	// commas, that must not execute the request.
	RejectLineagesHeader = "Mortarmq-Reject-Lineages"
)
