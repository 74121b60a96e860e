package config

import (
	"encoding/json"
	"fmt"
	"slices"
)

// laterKey is a key of a later version. A file may set it to its default, or to
// another value that needs no new feature. So every version starts with a file
// that spells out all documented keys.
type laterKey struct {
	name     string
	why      string   // the reason why any other value is refused
	accepted []string // as JSON; the first one is the default
}

const whyNoWS = "this version has no WebSocket gateway"

// laterKeys are in the order of the docs.
var laterKeys = []laterKey{
	{"listen_ws", whyNoWS, []string{`"off"`}},
	{"listen_quic", "this version has no QUIC gateway", []string{`"off"`}},
	{"ws_origins", whyNoWS, []string{`["localhost","127.0.0.1"]`, `[]`}},
}

func laterByName(name string) (laterKey, bool) {
	for _, l := range laterKeys {
		if l.name == name {
			return l, true
		}
	}
	return laterKey{}, false
}

// check refuses a value that needs a later version. v is decoded JSON.
func (l laterKey) check(v any) error {
	if data, err := json.Marshal(v); err != nil || !slices.Contains(l.accepted, string(data)) {
		return fmt.Errorf("%s: %s; only the default %s is accepted", l.name, l.why, l.accepted[0])
	}
	return nil
}

// checkText is check for the value of a variable.
func (l laterKey) checkText(text string) error {
	var v any
	if json.Unmarshal([]byte(text), &v) != nil {
		v = text
	}
	return l.check(v)
}
