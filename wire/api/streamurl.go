package api

// StreamURLSpec asks for a signed address of a job's stream.
type StreamURLSpec struct {
	// Expires is a duration of at most 7d. Default 1h.
	Expires string `json:"expires,omitempty"`
	// Status has the keys of the job's status that the address shows.
	Status []string `json:"status,omitempty" max:"64"`
	// BaseURL is the public name of the HTTP port, such as
	// https://app.example.com/mq.
	BaseURL string `json:"base_url,omitempty"`
}

// StreamURL is a signed address.
type StreamURL struct {
	URL string `json:"url"`
	// Path is the end of URL, and works on the HTTP port of every node.
	Path    string `json:"path"`
	Expires string `json:"expires"` // RFC 3339
}

// SigningKey describes the key of signed addresses.
type SigningKey struct {
	// Number is 1 for the first key, and one more after each rotation.
	Number uint32 `json:"number"`
}
