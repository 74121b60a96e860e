package simnet

// event is something that will happen: the first packet of a pipe arrives, or
// the timer of an endpoint expires.
type event struct {
	pipe       *pipe
	endpoint   *endpoint
	generation uint32
}
