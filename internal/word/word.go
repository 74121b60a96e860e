// Package word reads the words of fixed lists, such as a priority or a log
// level, as people and spreadsheets write them.
//
// Input is folded where it enters a program. So the code behind that compares
// exactly, and only the canonical spelling is sent or stored. The lists belong
// to the callers.
package word

import "strings"

// Fold returns a word in lower case, without the spaces around it. A word is an
// ASCII letter, and then letters, digits and underscores. Any other text stays
// as it is, because letter case matters in a time such as 1M, and blank text
// must not pass for an option that was left out.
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
