package machine

// This file stores and loads the tables of workflows and histories. A
// checkpoint freezes all of them when it begins.

import "github.com/mortarmq/mortarmq/node/internal/table"

// tagWorkflows is a record of the cursor file, since version 6. The cursor end
// counts it as an entry. It has the number of a table (1), and a block of rows.
const tagWorkflows byte = 130

// firstHistoryTable is the number of the recorder's first table.
const firstHistoryTable = 128

type frozenTable struct {
	number byte
	next   table.Frozen
}

// freeze freezes the tables that have rows, and numbers them from first on.
func freeze(tables []table.Stored, first int) (frozen []frozenTable) {
	for i, rows := range tables {
		if rows.Len() > 0 {
			frozen = append(frozen, frozenTable{byte(first + i), rows.Freeze()})
		}
	}
	return frozen
}

// walkTables encodes the frozen tables, a record for each block.
func (c *checkpoint) walkTables(b []byte, limit int) []byte {
	for len(c.blocks) > 0 && c.visit(b, limit) {
		out, at := beginRecord(b, tagWorkflows)
		out, rows, more := c.blocks[0].next(append(out, c.blocks[0].number))
		b = endRecord(out, at)
		c.left -= rows
		c.counts[PieceCursor][1]++
		if !more {
			c.blocks = c.blocks[1:]
		}
	}
	return b
}

// table loads a record with tagWorkflows.
func (l *loader) table(r *reader) error {
	ofWorkflows, ofHistory := l.m.workflows.Stored(), l.m.history.Stored()
	switch number := int(r.U8()); {
	case number < len(ofWorkflows):
		ofWorkflows[number].Load(r)
	case number < firstHistoryTable:
		return damaged("table %d of workflows", number)
	case number-firstHistoryTable < len(ofHistory):
		l.m.history.Load(ofHistory[number-firstHistoryTable], r)
	default:
		return damaged("table %d of the history", number-firstHistoryTable)
	}
	return nil
}
