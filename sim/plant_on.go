//go:build faults

package sim

import "github.com/mortarmq/mortarmq/fault"

func plant(name string) error { return fault.Plant(name) }
