package config

import (
	"fmt"
	"maps"
	"slices"
)

// FromValues returns the configuration in which the given keys have the given
// values, and all others their defaults. A value is written as for its flag. No
// variable is read.
func FromValues(values map[string]string) (*Config, error) {
	c := withDefaults()
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if _, ok := keyByName(name); !ok {
			return nil, unknownKey(name)
		}
		c.values[name] = value{text: values[name], source: "program"}
	}
	return c, c.resolve(environment{})
}

func unknownKey(name string) error {
	if near := nearestKey(name); near != "" {
		return fmt.Errorf("%s: unknown key: did you mean %s?", name, near)
	}
	return fmt.Errorf("%s: unknown key; see mortarmqd --help", name)
}
