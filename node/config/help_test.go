package config

import (
	"errors"
	"regexp"
	"strings"
	"testing"
)

// Goal: --help fits 80 columns, and has every key with its kind and default.
func TestHelpFitsATerminal(t *testing.T) {
	var out strings.Builder
	if _, err := load([]string{"--help"}, environment{}, &out); !errors.Is(err, ErrHelp) {
		t.Fatal(err)
	}
	help := out.String()
	for line := range strings.SplitSeq(help, "\n") {
		if len(line) > 80 {
			t.Errorf("%d columns: %s", len(line), line)
		}
	}
	for _, k := range keys {
		entry := regexp.MustCompile(`\n  --` + flagName(k.name) + ` .+\n( {8}.+\n)* {8}.*\(default \S+\)\n`)
		if !entry.MatchString(help) {
			t.Errorf("%s lacks its kind or its default", k.name)
		}
	}
	for _, want := range []string{
		"--data-dir DIRECTORY\n", "(default ./data)", "--segment-max-bytes SIZE\n", "--delivery-lease-ms TIME\n",
		"--max-topics NUMBER\n", "--log-format text|json\n", "--allow-anonymous [=true|false]\n", "--version\n",
	} {
		if !strings.Contains(help, want) {
			t.Errorf("--help lacks %q", want)
		}
	}
	if strings.Contains(help, " TEXT\n") || strings.Contains(help, "--local-node") {
		t.Errorf("a value has no kind, or a hidden flag is listed:\n%s", help)
	}
}
