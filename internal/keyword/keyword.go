// Package keyword normalizes keywords from a fixed list, such as a priority or
// a log level, which people and spreadsheets write in any letter case and with
// stray spaces.
//
// Input is normalized with Fold where it enters a program. So all later code
// can compare exactly, and only the canonical spelling is sent or stored. The
// lists of valid keywords belong to the callers.
package keyword

import "strings"

// Fold returns a word in lower case, without the spaces around it. A word is an
// ASCII letter followed by letters, digits and underscores. Any other text is
// returned unchanged, because letter case matters in a duration such as 1M, and
// blank text must not be mistaken for an omitted option.
func Fold(text string) string {
	word := strings.TrimSpace(text)
	for i, r := range word {
		isLetter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
		mayFollow := '0' <= r && r <= '9' || r == '_'
		if !isLetter && (i == 0 || !mayFollow) {
			return text
		}
	}
	if word == "" {
		return text
	}
	return strings.ToLower(word)
}
