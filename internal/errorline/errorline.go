// Package errorline picks the line of a job's error that people want to see.
package errorline

import (
	"strings"
	"unicode"
)

// Find returns the line of a text that names the error. That is the last one,
// apart from the frames of a stack, which are indented. The console has the
// same rule.
func Find(text string) string {
	found := ""
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "goroutine ") && found != "" { // Go does not indent its frames
			break
		}
		isFrame := line[0] == ' ' || line[0] == '\t'
		if found == "" || !isFrame && strings.ContainsFunc(line, unicode.IsLetter) && !strings.HasPrefix(line, "Node.js v") {
			found = strings.TrimSpace(line)
		}
	}
	return found
}
