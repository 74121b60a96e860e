package api

const (
	// RelayHeader asks a node of a cluster to pass the request on. Its value is
	// RelayLeader, or the id of the node that is to answer.
	RelayHeader = "Mortarmq-Relay"
	// RelayLeader stands for the node that leads.
	RelayLeader = "leader"
	// NodeHeader has the id of the node of a cluster that made the answer.
	NodeHeader = "Mortarmq-Node"
)
