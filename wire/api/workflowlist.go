package api

// Workflow is a workflow with all that a replay needs to begin.
type Workflow struct {
	_ struct{}

	// Job is its current job, as its lookup shows it.
	Job Job `json:"job"`
	// Steps is the first page of its steps.
	Steps Steps `json:"steps"`
}

// Workflows is a page of the workflows of a queue that have steps, and live or
// can be retried. Unless Next is empty, it goes into the next request's after.
// A page may be short, or empty, and not be the last.
type Workflows struct {
	_ struct{}

	Items []Workflow `json:"items"`
	Next  string     `json:"next,omitempty"`
	// Total is about how many all pages have.
	Total int `json:"total"`
}
