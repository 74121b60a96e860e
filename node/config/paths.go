package config

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/keyword"
	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/node/format"
)

// tidy normalizes text, a value of the key k, before it is validated. It trims
// spaces and folds the case of keywords, except in paths, where both matter.
func (c *Config) tidy(k key, text string) (string, error) {
	switch {
	case k.name == "data_dir":
		return c.dataDirOf(text)
	case strings.HasSuffix(k.name, "_file"):
		if err := textfile.CheckPath(text); err != nil {
			return "", fmt.Errorf("%s: %w", k.name, err)
		}
		return textfile.Path(text), nil
	}
	text = strings.TrimSpace(text)
	if folded := keyword.Fold(text); len(k.choices) > 0 || folded == "off" || k.isWord(folded) || k.canBeNever && folded == "never" {
		return folded, nil
	}
	return text, nil
}

// dataDirOf returns the directory for text, a value of data_dir. It expands a
// leading ~ to the home directory.
func (c *Config) dataDirOf(text string) (string, error) {
	// A stray space, or the CR of a Windows line end, would start an empty
	// broker beside the intended directory.
	if text != strings.TrimSpace(text) && !holdsBroker(text) {
		return "", fmt.Errorf("data_dir: %q begins or ends with white space: remove it", text)
	}
	if err := textfile.CheckLocal(text); err != nil && !holdsBroker(text) {
		return "", fmt.Errorf("data_dir: %w", err)
	}
	expanded, err := textfile.ExpandHome(text)
	if err != nil {
		return "", fmt.Errorf("data_dir: %w", err)
	}
	// Some releases took ~ for an ordinary name, or garbled a name that was not
	// UTF-8. The broker must not start empty while its data is in such a place.
	if expanded != text && holdsBroker(text) {
		return "", fmt.Errorf("data_dir: %s means %s, but ./%[1]s holds a broker's files: move them there, or write ./%[1]s", text, expanded)
	}
	if garbled := findGarbled(expanded); garbled != "" {
		return "", fmt.Errorf("data_dir: %q has no data, but %+q holds a broker's files: rename that directory", expanded, garbled)
	}
	return expanded, nil
}

var (
	notASCII   = regexp.MustCompile(`[^[:ascii:]]+`)
	globSyntax = regexp.MustCompile(`[*?[]`)
)

// findGarbled returns a broker's directory that has U+FFFD wherever dir has
// characters outside ASCII. It returns "" if there is none, or if dir itself
// holds a broker.
func findGarbled(dir string) string {
	if !notASCII.MatchString(dir) || holdsBroker(dir) {
		return ""
	}
	pattern := notASCII.ReplaceAllString(globSyntax.ReplaceAllString(dir, "?"), "\uFFFD*")
	found, _ := filepath.Glob(pattern) // only a stray backslash makes it fail
	if i := slices.IndexFunc(found, holdsBroker); i >= 0 {
		return found[i]
	}
	return ""
}

// holdsBroker reports whether dir has a broker's files, even damaged ones.
func holdsBroker(dir string) bool {
	for _, name := range []string{format.SuperblockName, format.JournalDir} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return true
		}
	}
	return false
}
