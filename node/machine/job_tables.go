package machine

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
)

// jobTable is something that a shared group keeps about its jobs, beside the
// cursors and entries that all groups have. In a checkpoint it is a part of a
// cursor, so changeCursor comes before a change.
//
// Its memory is a running count, because the leader reads that for each
// delivery: in the tally, or under a limit of its own. reset and remove lower
// the count, and check verifies it.
type jobTable struct {
	tags []byte // of its records in the cursor file

	// encode gives w a partition's part, for a checkpoint and for the digest.
	// load reads one of those records. They come in any order.
	encode func(g *group, p op.PartitionID, w *tableWriter)
	load   func(l *loader, tag byte, r *reader) error

	// The others may be nil.

	finishLoad func(l *loader, g *group, p op.PartitionID)       // derives what is not stored
	digest     func(g *group, p op.PartitionID, b []byte) []byte // in place of encode
	check      func(m *Machine) error
	reset      func(m *Machine, g *group, p op.PartitionID) // after a reset has moved the cursor
	remove     func(m *Machine, g *group)                   // after the group's deletion; a checkpoint may still read it
}

// jobTables lists them all. Checkpoints and the digest have them in this order,
// so a new one goes last.
var jobTables []jobTable

// Loading a table leads back to the list, so it cannot have an initializer.
func init() {
	jobTables = []jobTable{{
		tags:       []byte{tagRuns, tagJobTags, tagPlainTo, tagRetries, tagDeclines, tagCharges, tagReported, tagExempt},
		encode:     (*group).encodeIndex,
		load:       (*loader).shared,
		finishLoad: (*loader).finishQueueIndex,
		check:      (*Machine).checkShared,
		reset:      (*Machine).dropQueueIndex,
		remove:     func(m *Machine, g *group) { m.shared.tally.add(g.shared.tally, -1) },
	}, {
		tags:   tagRange(tagNameSets, tagNamesEnd),
		encode: (*group).encodeNames,
		load:   (*loader).names,
		check:  (*Machine).checkNames,
		reset:  (*Machine).resetNames,
		remove: (*Machine).removeNames,
	}, {
		// Rates outlast a reset, and the tally of the index counts them.
		tags:   []byte{tagRate, tagTATs, tagMeters, tagKeyLimits},
		encode: (*group).encodeRates,
		load:   (*loader).shared,
	}, {
		tags:       append(tagRange(tagEnds, tagEndsEnd), tagTooLate),
		encode:     (*group).encodeEnds,
		load:       (*loader).ends,
		finishLoad: (*loader).finishEnds,
		digest:     (*group).digestEnds,
		check:      (*Machine).checkEnds,
		reset:      (*Machine).resetEnds,
		remove:     (*Machine).removeEnds,
	}, {
		tags:   []byte{tagEndedCosts},
		encode: (*group).encodeCosts,
		load:   (*loader).costs,
		check:  (*Machine).checkCosts,
		reset:  (*Machine).resetCosts,
		remove: (*Machine).removeCosts,
	}}
}

func tagRange(first, end byte) (tags []byte) {
	for tag := first; tag < end; tag++ {
		tags = append(tags, tag)
	}
	return tags
}

// tableOfTag returns the table that a record belongs to, or nil.
func tableOfTag(tag byte) *jobTable {
	for i := range jobTables {
		if slices.Contains(jobTables[i].tags, tag) {
			return &jobTables[i]
		}
	}
	return nil
}

// tables returns the tables that a group has.
func (g *group) tables() []jobTable {
	if g.shared == nil {
		return nil
	}
	return jobTables
}

// tableWriter collects what the tables have for one cursor. Small records are
// encoded at once. A set may be too large for one turn, and is only listed.
type tableWriter struct {
	small   []byte
	records uint64 // in small
	sets    []taggedSet
}

type taggedSet struct {
	tag       byte
	partition op.PartitionID
	pairs     *pairSet
}

func (w *tableWriter) addSet(tag byte, p op.PartitionID, s *pairSet) {
	w.sets = append(w.sets, taggedSet{tag, p, s})
}

func (w *tableWriter) addPair(tag byte, g op.GroupID, p op.PartitionID, pair keyValue) {
	w.small = appendPairs(w.small, tag, uint16(g), p, []keyValue{pair})
	w.records++
}

// flush appends the small records to b, and empties w.
func (w *tableWriter) flush(b []byte) []byte {
	b = append(b, w.small...)
	clear(w.sets)
	*w = tableWriter{small: w.small[:0], sets: w.sets[:0]}
	return b
}
