package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/access"
)

// accessKeys is a list of access keys, or a single one without the brackets.
type accessKeys []access.Key

func (l *accessKeys) UnmarshalJSON(data []byte) error {
	if data[0] == '{' {
		data = slices.Concat([]byte("["), data, []byte("]"))
	}
	var keys []access.Key
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if dec.Decode(&keys) != nil { // its error may quote a secret
		return errors.New(`must be a list such as [{"id": "...", "secret": "..."}]`)
	}
	for i, k := range keys {
		keys[i] = access.Key{ID: strings.TrimSpace(k.ID), Secret: strings.TrimSpace(k.Secret)}
	}
	*l = keys
	return nil
}
