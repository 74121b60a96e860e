package api

// Setting is the value of a setting that is in force for a topic or a group.
// Times are in milliseconds, sizes in bytes, false and true are 0 and 1.
type Setting struct {
	Name   string `json:"name"`
	Value  uint64 `json:"value"`
	Source string `json:"source"` // "group", "topic" or "default"
}
