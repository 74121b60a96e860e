// Package wildcard matches patterns in which "*" stands for any text. Unlike in
// path.Match, no other character is special, not even the slash.
package wildcard

import "strings"

// Match reports whether a pattern covers the whole text.
func Match(pattern, text string) bool {
	part, pattern, hasStar := strings.Cut(pattern, "*")
	if !hasStar {
		return part == text
	}
	text, found := strings.CutPrefix(text, part)
	for found {
		part, pattern, hasStar = strings.Cut(pattern, "*")
		if !hasStar {
			return strings.HasSuffix(text, part)
		}
		// The first occurrence leaves the most text for the other parts.
		_, text, found = strings.Cut(text, part)
	}
	return false
}
