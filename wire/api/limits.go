package api

// Limit is the limits in force for one key of a queue, or for the whole queue.
type Limit struct {
	Key         string `json:"key"` // encoded as in Content; empty for the queue
	KeyEncoding string `json:"key_encoding,omitempty"`
	// Own says that the key has limits of its own.
	Own bool `json:"own"`
	// MaxRate is such as "10/s". It is "0", and MaxRunning 0, for no limit.
	MaxRate    string `json:"max_rate"`
	MaxBurst   uint64 `json:"max_burst"`
	MaxRunning uint64 `json:"max_running"`
	// Balance is the cost that may start now, or a debt if it is negative. It
	// is nil without a rate.
	Balance *int64 `json:"balance,omitempty"`
	// Paused says that this key is paused, or without a key the queue.
	Paused bool `json:"paused"`
	// Warning is set after a change that probably does not do what was meant.
	Warning string `json:"warning,omitempty"`
}

// Limits is a page of the keys that have limits of their own or are paused, in
// no order.
type Limits struct {
	Items []Limit `json:"items"`
	Next  string  `json:"next,omitempty"` // the parameter after of the next page
}
