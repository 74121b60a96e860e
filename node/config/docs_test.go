package config

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// Goal: the tables of keys in docs/reference/configuration.md have the names,
// defaults and ranges of the code.
func TestDocs(t *testing.T) {
	data, err := os.ReadFile("../../docs/reference/configuration.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range keys {
		if row := docRow(k); !strings.Contains(string(data), row+"\n") {
			t.Errorf("docs/reference/configuration.md lacks\n%s", row)
		}
	}
	for _, l := range laterKeys {
		if row := laterRow(l); !strings.Contains(string(data), row+"\n") {
			t.Errorf("docs/reference/configuration.md lacks\n%s", row)
		}
	}
}

func laterRow(l laterKey) string {
	others := "-"
	if len(l.accepted) > 1 {
		others = "`" + strings.Join(l.accepted[1:], "`, `") + "`"
	}
	return fmt.Sprintf("| `%s` | `%s` | %s | %s |", l.name, l.accepted[0], others, l.why)
}

func docRow(k key) string {
	fallback, bounds := k.fallback, "text"
	switch {
	case k.kind == kindList:
		bounds = "list"
	case len(k.choices) > 0:
		bounds = strings.Join(k.choices, ", ")
	case k.kind == kindInt:
		bounds = fmt.Sprintf("%d to %d", k.min, k.max)
	case k.kind == kindBytes:
		bounds = fmt.Sprintf("%d to %d bytes", k.min, k.max)
	}
	return fmt.Sprintf("| `%s` | %s | %s | %s |", k.name, fallback, bounds, k.usage)
}
