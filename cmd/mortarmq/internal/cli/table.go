package cli

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/cmd/internal/terminal"
	"github.com/mortarmq/mortarmq/wire/api"
)

// table prints rows: as tab-separated values, aligned under a header on a
// terminal, or as a JSON list of objects with --json.
type table struct {
	c       *call
	columns []string
	rows    [][]any
}

// table returns a table with the command's columns.
func (c *call) table() *table { return c.tableOf(c.columns) }

func (c *call) tableOf(columns []string) *table { return &table{c: c, columns: columns} }

// decimal returns a cell with a fixed number of decimals. In JSON it is a
// number too.
func decimal(x float64, decimals int) json.Number {
	return json.Number(strconv.FormatFloat(x, 'f', decimals, 64))
}

// plural returns a number with its noun, such as "1 entry" or "2 entries".
func plural[T int | int64 | uint64](n T, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	if stem, ok := strings.CutSuffix(thing, "y"); ok {
		return fmt.Sprint(n, " ", stem, "ies")
	}
	return fmt.Sprint(n, " ", thing, "s")
}

// emptyCell is a cell without a value. In JSON it is null.
type emptyCell struct{}

func (emptyCell) String() string               { return "-" }
func (emptyCell) MarshalJSON() ([]byte, error) { return []byte("null"), nil }

// bytesCell is a cell with the bytes of a client, such as a key. In JSON it is
// text or, if it is not UTF-8, base64 with a second field that says so.
type bytesCell []byte

func (b bytesCell) String() string { return string(b) }

// row adds a row. The number of cells must be that of the columns.
func (t *table) row(cells ...any) {
	if len(cells) != len(t.columns) {
		panic(fmt.Sprintf("a row of %d cells under the columns %v", len(cells), t.columns))
	}
	t.rows = append(t.rows, cells)
}

func (t *table) print() error {
	if t.c.json {
		return t.printJSON()
	}
	if !terminal.Is(t.c.Stdout) {
		for _, r := range t.rows {
			if _, err := fmt.Fprintln(&t.c.output, tsv(r)); err != nil {
				return err
			}
		}
		return nil
	}
	w := tabwriter.NewWriter(&t.c.output, 0, 8, 2, ' ', 0)
	fmt.Fprintln(w, strings.ToUpper(strings.Join(t.columns, "\t")))
	for _, r := range t.rows {
		fmt.Fprintln(w, escapeControls(tsv(r)))
	}
	return w.Flush()
}

// stream prints the rows so far and drops them, so that a long list does not
// have to fit in memory. On a terminal and in JSON it does nothing, because
// there the format depends on all rows.
func (t *table) stream() error {
	if t.c.json || terminal.Is(t.c.Stdout) {
		return nil
	}
	err := t.print()
	t.rows = t.rows[:0]
	return err
}

func (t *table) printJSON() error {
	items := make([]map[string]any, 0, len(t.rows))
	for _, r := range t.rows {
		item := map[string]any{}
		for i, name := range t.columns {
			if b, ok := r[i].(bytesCell); ok {
				text, encoding := api.EncodeText(b)
				if encoding != "" {
					item[name+"_encoding"] = encoding
				}
				item[name] = text
				continue
			}
			item[name] = r[i]
		}
		items = append(items, item)
	}
	return t.c.printJSON(map[string]any{"items": items})
}

// printJSON prints one value as JSON.
func (c *call) printJSON(v any) error {
	enc := json.NewEncoder(&c.output)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

var escaper = strings.NewReplacer(`\`, `\\`, "\t", `\t`, "\n", `\n`, "\r", `\r`)

func tsv(cells []any) string {
	var b strings.Builder
	for i, c := range cells {
		if i > 0 {
			b.WriteByte('\t')
		}
		b.WriteString(escaper.Replace(fmt.Sprint(c)))
	}
	return b.String()
}

// escapeControls returns a line of tsv for a terminal, which would obey the
// control characters in a client's bytes. Only the tabs between cells stay.
func escapeControls(line string) string {
	var b strings.Builder
	for len(line) > 0 {
		r, size := utf8.DecodeRuneInString(line)
		switch {
		case size == 1 && r != '\t' && (r == utf8.RuneError || unicode.IsControl(r)):
			fmt.Fprintf(&b, `\x%02x`, line[0])
		case size > 1 && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteString(line[:size])
		}
		line = line[size:]
	}
	return b.String()
}
