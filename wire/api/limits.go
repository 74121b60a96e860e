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
// no order. A list of used buckets has the same form.
type Limits struct {
	Items []Limit `json:"items"`
	Next  string  `json:"next,omitempty"` // the parameter after of the next page
	// Unnamed counts the keys that a list of used buckets leaves out, because
	// the leader knows only their hashes.
	Unnamed int `json:"unnamed,omitempty"`
}

// The scopes of a BudgetWait.
const (
	BudgetOfKey   = "key"   // the key's bucket cannot pay, or the key is paused
	BudgetOfQueue = "queue" // only the queue's bucket cannot pay
)

// BudgetWait says that a job waits for a rate limit or for a paused key.
type BudgetWait struct {
	Scope string `json:"scope"`
	// Until is when the buckets will have refilled enough, in RFC 3339, and
	// WaitMs is the time until then. Other jobs may still go first. A paused
	// key has neither.
	Until  string `json:"until,omitempty"`
	WaitMs uint64 `json:"wait_ms,omitempty"`
	Paused bool   `json:"paused,omitempty"`

	_ struct{}
}
