package machine

import "github.com/mortarmq/mortarmq/node/op"

// owners is the ownership of each partition of a group, as runs of neighbours
// that have the same. A group whose members share its partitions evenly has a
// few runs, an idle one mostly has one. So what a group costs does not follow
// from the number of its partitions.
//
// Invariants: ends rise, and the last one is the number of partitions. No run
// has the same ownership as the next.
type owners []ownerRun

// ownerRun is the ownership of the partitions from the previous run's end up
// to, but not including, its own end.
type ownerRun struct {
	ownership
	end uint16
}

// at returns the ownership of a partition, which must not be changed.
func (w owners) at(p op.PartitionID) *ownership {
	low, high := 0, len(w)-1
	for low < high {
		if mid := (low + high) / 2; uint16(p) < w[mid].end {
			high = mid
		} else {
			low = mid + 1
		}
	}
	return &w[low].ownership
}

// unpack appends the ownership of each partition to list.
func (w owners) unpack(list []ownership) []ownership {
	for i := range w {
		for len(list) < int(w[i].end) {
			list = append(list, w[i].ownership)
		}
	}
	return list
}

// pack returns the ownership of each partition as runs. It reuses the memory of
// w if that is not much too large.
func (w owners) pack(list []ownership) owners {
	runs := 1
	for p := 1; p < len(list); p++ {
		if list[p] != list[p-1] {
			runs++
		}
	}
	if cap(w) < runs || cap(w) > 2*runs {
		w = make(owners, 0, runs)
	}
	w = w[:0]
	for p := range list {
		if p > 0 && list[p] == list[p-1] {
			w[len(w)-1].end++
		} else {
			w = append(w, ownerRun{list[p], uint16(p + 1)})
		}
	}
	return w
}
