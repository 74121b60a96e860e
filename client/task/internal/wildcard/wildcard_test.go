package wildcard

import (
	"regexp"
	"strings"
	"testing"
)

// Goal: Match agrees with a regular expression on all short patterns and texts.
func TestMatch(t *testing.T) {
	words := []string{""}
	for i := 0; len(words[i]) < 5; i++ {
		words = append(words, words[i]+"a", words[i]+"/", words[i]+"*")
	}
	for _, pattern := range words {
		model := regexp.MustCompile("^" + strings.ReplaceAll(pattern, "*", ".*") + "$")
		for _, text := range words {
			if got := Match(pattern, text); got != model.MatchString(text) {
				t.Fatalf("Match(%q, %q) = %v", pattern, text, got)
			}
		}
	}
}
