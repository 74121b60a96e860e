package admin

import "errors"

// headerItemsMax bounds the lines of a header, the commas in its fields and the
// parameters of its URL, all together. Package http makes an entry of a map
// from each, which takes forty times the bytes of a short one.
const headerItemsMax = 256

var errHeaderItems = errors.New("the request's header has too many items")

// headerCount counts the items of a connection's only header as it arrives.
type headerCount struct {
	items  int
	fields bool // the request line has ended
	inLine bool // the present line is not empty
	ended  bool
}

func (h *headerCount) add(b []byte) {
	for i := 0; i < len(b) && !h.ended; i++ {
		switch c := b[i]; {
		case c == '\n':
			h.items++
			h.ended, h.fields, h.inLine = !h.inLine, true, false
		case c == '&' && !h.fields, c == ',' && h.fields:
			h.items++
			h.inLine = true
		case c != '\r':
			h.inLine = true
		}
	}
}
