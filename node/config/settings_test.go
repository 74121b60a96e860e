package config

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: values are read with their units, and a wrong one is named.
func TestParseSetting(t *testing.T) {
	for _, c := range []struct{ name, text, want string }{
		{"delivery_lease_ms", "500", "=500 "},
		{"delivery_lease_ms", "1m30s", "=90000 "},
		{"delivery_lease_ms", "1d", "=86400000 "},
		{"delivery_lease_ms", "499", "out of range"},
		{"delivery_lease_ms", "2d", "out of range"},
		{"delivery_lease_ms", "600.5ms", "neither a time"},
		{"message_max_bytes", "2KiB", "=2048 "},
		{"publish_max_rate", "-1", "out of range"},
		{"publish_max_rate", "", "neither a whole number"},
		{"publish_max_rate", "default", fmt.Sprint(op.Unset)},
		{"lease", "1", "use one of delivery_lease_ms"},
	} {
		s, value, err := ParseSetting(c.name, c.text, false)
		if got := fmt.Sprintf("%v=%d %v", s, value, err); !strings.Contains(got, c.want) {
			t.Errorf("%v: %s", c, got)
		}
	}
}

// Goal: the docs have a row for each setting, and one that is a configuration
// key too has the range of that key.
func TestSettingsDocs(t *testing.T) {
	docs, err := os.ReadFile("../../docs/settings.md")
	if err != nil {
		t.Fatal(err)
	}
	for s := op.Setting(1); s < op.SettingEnd; s++ {
		info := s.Info()
		of, fallback := "topic", fmt.Sprint(info.Default)
		if info.OfGroups {
			of = "topic, group"
		}
		if k, ok := keyByName(info.Name); ok {
			if fallback = "the broker's"; uint64(k.min) != info.Min || uint64(k.max) != info.Max {
				t.Errorf("%v has another range than its key", s)
			}
		}
		row := fmt.Sprintf("| `%v` | %s | %s | %d to %d | %s |", s, of, fallback, info.Min, info.Max, info.Usage)
		if !strings.Contains(string(docs), row) {
			t.Errorf("settings.md lacks the row\n%s", row)
		}
	}
}
