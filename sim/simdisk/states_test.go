package simdisk

import (
	"maps"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/disk"
)

// twoSectors returns a disk with the durable file f, open as handle 1.
func twoSectors(t *testing.T) fixture {
	r := fixture{t, New(Options{Seed: 1})}
	r.ok(openReq(1, "f"), writeReq(1, 0, sectors(1, 2)), syncReq(1), syncRootDir)
	return r
}

// digests returns the different disks that the states lead to.
func (r fixture) digests(states []State) map[[32]byte]bool {
	set := map[[32]byte]bool{}
	for _, s := range states {
		c := r.Clone()
		c.LosePowerAs(s.Chooser())
		set[c.digest()] = true
	}
	return set
}

// Goal: the states are as many as counted by hand. They are those that random
// power losses leave, where files end with a sector.
func TestStates(t *testing.T) {
	for _, c := range []struct {
		name string
		reqs []disk.Request
		want int
	}{
		{"nothing", nil, 1},
		{"the same bytes", []disk.Request{writeReq(1, 0, sectors(1, 2))}, 1},
		{"overwritten", []disk.Request{writeReq(1, 0, sectors(2, 2))}, 4},
		{"appended", []disk.Request{writeReq(1, 2*sectorSize, sectors(2, 1))}, 3},
		{"cut", []disk.Request{{Kind: disk.KindTruncate, Handle: 1, Offset: sectorSize}}, 3},
		{"created", []disk.Request{openReq(2, "g"), writeReq(2, 0, sectors(2, 1))}, 1 + 3},
		{"replaced", []disk.Request{openReq(2, "g"), writeReq(2, 0, sectors(2, 1)), {Kind: disk.KindRename, Path: "g", Path2: "f"}}, 1 + 3 + 3},
	} {
		r := twoSectors(t)
		r.ok(c.reqs...)
		states, all := r.States(c.want)
		drawn := map[[32]byte]bool{}
		for seed := range uint64(1500) {
			d := r.Clone()
			d.Reseed(seed)
			d.Crash(PowerLoss)
			if !slices.ContainsFunc(d.Files(), func(path string) bool { return d.Size(path)%sectorSize != 0 }) {
				drawn[d.digest()] = true
			}
		}
		if !all || len(states) != c.want || !maps.Equal(drawn, r.digests(states)) {
			t.Errorf("%s: %d states (all: %v), %d at random, wanted %d", c.name, len(states), all, len(drawn), c.want)
		}
	}
}

// Goal: beyond the limit the states are a sample with both extremes, and are
// not called all.
func TestStatesLimit(t *testing.T) {
	for _, c := range []struct {
		appended, limit int
		all             bool
	}{{3, 1 + 2 + 4 + 8, true}, {3, 14, false}, {200, 50, false}} {
		r := twoSectors(t)
		r.ok(writeReq(1, 2*sectorSize, sectors(2, c.appended)))
		states, all := r.States(c.limit)
		if all != c.all || len(r.digests(states)) != c.limit || len(r.digests(append(states, AllKept, OnlyDurable))) != c.limit {
			t.Errorf("%+v: %v (all: %v)", c, states, all)
		}
	}
}
