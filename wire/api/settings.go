package api

// Setting is the value of a setting that is in force for a topic or a group.
// Times are in milliseconds, sizes in bytes, rates per hour, and false and true
// are 0 and 1.
type Setting struct {
	Name   string `json:"name"`
	Value  uint64 `json:"value"`
	Source string `json:"source"` // "group", "topic" or "default"
	// Text is set for a rate: its value as it is written, such as "10/s".
	Text string `json:"text,omitempty"`
}
