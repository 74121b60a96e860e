package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/textfile"
)

// This file reads the small objects inside the users file. It rejects unknown
// keys, because ignoring one could admit the wrong caller. decodeUsers rejects
// repeated ones.

// fields maps each key that a JSON object may have to the function that reads
// its value.
type fields map[string]func(textfile.Value) error

func readObject(object textfile.Value, known fields) error {
	return eachMember(object, func(m textfile.Member) error {
		read := known[m.Name]
		if read == nil {
			return errors.New("unknown field; use " + strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		}
		return read(m.Value)
	})
}

func eachMember(object textfile.Value, read func(textfile.Member) error) error {
	members, ok := object.Members()
	if !ok {
		return errors.New("must be an object, {...}")
	}
	for _, m := range members {
		if err := read(m); err != nil {
			return fmt.Errorf("%q: %w", m.Name, err)
		}
	}
	return nil
}

func intoString(target *string) func(textfile.Value) error {
	return func(v textfile.Value) error {
		if json.Unmarshal(v.JSON(), target) != nil {
			return errors.New("must be a string")
		}
		*target = strings.TrimSpace(*target)
		return nil
	}
}

func intoBool(target *bool) func(textfile.Value) error {
	return func(v textfile.Value) error {
		if json.Unmarshal(v.JSON(), target) != nil {
			return errors.New("must be true or false")
		}
		return nil
	}
}

// entriesOf returns the elements of a list. A single entry needs no brackets.
func entriesOf(v textfile.Value) []textfile.Value {
	if elements, isList := v.Elements(); isList || string(v.JSON()) == "null" {
		return elements
	}
	return []textfile.Value{v}
}

func parseEntries[T any](data []byte, parse func(textfile.Value) (T, error)) (list []T, _ error) {
	root, err := textfile.ParseJSON(data)
	if err != nil {
		return nil, err
	}
	for _, entry := range entriesOf(root) {
		parsed, err := parse(entry)
		if err != nil {
			return nil, err
		}
		list = append(list, parsed)
	}
	return list, nil
}
