package api

// Progress is how far a search has come. Unless Done is set, Next goes into the
// next request's from.
type Progress struct {
	Next    []Uint64 `json:"next"`
	Scanned uint64   `json:"scanned"` // sequences that this request has passed
	Left    uint64   `json:"left"`    // sequences from Next to the ends
	Done    bool     `json:"done"`
}

// Search is the body of /v1/search.
type Search struct {
	Items []Match `json:"items"`
	Progress
	Removed uint64 `json:"removed,omitempty"` // as in Tail
}

// Match is a message that a search has found.
type Match struct {
	Record
	Bytes int `json:"bytes"` // of the whole value, which the request may cut
}

// DeadLetterSearch is the body of /v1/dlq/search.
type DeadLetterSearch struct {
	Items []DeadLetterMatch `json:"items"`
	Progress
}

// DeadLetterMatch is a dead letter that a search has found.
type DeadLetterMatch struct {
	DeadLetter
	Bytes int `json:"bytes"` // as in Match
	// Job is the job that has died, unless its group is partitioned. LetterJob
	// is the dead letter's own id in a named dead-letter queue.
	Job       string `json:"job,omitempty"`
	LetterJob string `json:"letter_job,omitempty"`
}

// DeadLetterErrors is the body of /v1/dlq/errors. It counts the dead letters
// that this request has passed: add up the pages.
type DeadLetterErrors struct {
	Items []DeadLetterError `json:"items"`
	// Others counts those whose error found no room in Items.
	Others uint64 `json:"others"`
	Progress
}

// DeadLetterError is an error that dead letters have in common.
type DeadLetterError struct {
	// Error is the line of their text that names the error, with # for ids and
	// numbers.
	Error string `json:"error"`
	Count uint64 `json:"count"`
	Last  string `json:"last"` // the time of the newest
}

// FoundJobs is the body of /v1/jobs. Unless Next is empty, it goes into the
// next request's after.
type FoundJobs struct {
	Items []FoundJob `json:"items"`
	Next  string     `json:"next,omitempty"`
	// Unfinished are the queues of which only the first messages were read.
	Unfinished []string `json:"unfinished,omitempty"`
}

// FoundJob is a job with the place to look it up. Group is "" in a queue.
type FoundJob struct {
	Topic string `json:"topic"`
	Group string `json:"group"`
	Job   string `json:"job"`
}
