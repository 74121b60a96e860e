package admin

import (
	"regexp"
	"strings"

	"github.com/mortarmq/mortarmq/internal/errorline"
)

// errorBytesMax bounds the error that dead letters are grouped by.
const errorBytesMax = 300

// variable matches what makes the texts of one error differ: a UUID, an e-mail
// address, a word of hex digits, an id of a job, or any other number. Its first
// group stays: a status, because 404 and 503 are two errors, and the end of a
// word such as utf8.
var variable = regexp.MustCompile(`((?:^|(?i:status|code|errno|error|http|answered|returned)[ :=]*)\d{1,3}\b|\b[45]\d\d [A-Z]|[A-Za-z]\d{1,3}\b)|` +
	`[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}|[\w.+-]+@[\w.-]+\w|\b0x[[:xdigit:]]+|\b[[:xdigit:]]{8,}\b|\bj[0-9a-z]{20,}\b|\d+(?:[.:,]\d+)*`)

// errorOf returns the error that a dead letter with a text is grouped by.
func errorOf(text []byte) string {
	line := string(cutValue([]byte(errorline.Find(strings.ToValidUTF8(string(text), "\uFFFD"))), errorBytesMax))
	var b strings.Builder
	at := 0
	for _, m := range variable.FindAllStringSubmatchIndex(line, -1) {
		if isStatus := m[2] >= 0; !isStatus {
			b.WriteString(line[at:m[0]] + "#")
			at = m[1]
		}
	}
	return b.String() + line[at:]
}
