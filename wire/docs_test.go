package wire

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// Goal: the table of codes in docs/reference/errors.md equals the registry in
// code.
func TestDocs(t *testing.T) {
	data, err := os.ReadFile("../docs/reference/errors.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range Codes() {
		if row := docRow(c); !strings.Contains(string(data), row+"\n") {
			t.Errorf("docs/reference/errors.md lacks\n%s", row)
		}
	}
}

func docRow(c CodeInfo) string {
	closes, effect := "", "none"
	if c.Close {
		closes = "yes"
	}
	if c.Outcome == OutcomeUnknown {
		effect = "unknown"
	}
	retry := map[Retry]string{
		RetryNever: "gives up", RetryBackoff: "backs off, retries", RetryLeader: "finds the leader, retries",
		RetryRejoin: "rejoins the group", RetryContinue: "continues",
	}[c.Retry]
	return fmt.Sprintf("| %04X | %s | %s | %s | %s | %s |", uint16(c.Code), c.Name, closes, effect, retry, c.Advice)
}
