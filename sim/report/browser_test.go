package report

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/internal/testkit"
)

// handMade returns a report with markup in its texts, too long a log, and a
// history that is not linearizable.
func handMade() *Report {
	const markup = "</script><img src=x><!--{{scripts}}"
	r := New(9000, checker.Finding{Property: "agreement", At: 9000, What: "node1 lacks entry 1 " + markup})
	r.Title, r.Verdict, r.End = markup, "broke", 9000
	for at := range checker.Time(2000) {
		r.Add(Log, "node3", at, 0, strings.Repeat("x", textBytesMax))
	}
	r.Add(Log, "node2", 8000, 0, "before: entry 1 "+markup)
	r.Add(peer, "node2", 8100, 8200, "arrives").To = r.lane("node1")
	r.Add(Log, "node2", 8300, 0, "after: entry 12")
	r.Add(peer, "node3", 8400, checker.Forever, "lost").To = r.lane("node1")
	r.AddHistory(&checker.History{Publishes: []checker.Publish{
		{Outcome: checker.OK, Payload: 2, Sequence: 2, Call: 1, Return: 2},
		{Outcome: checker.OK, Payload: 1, Sequence: 1, Call: 3, Return: 4},
	}}, nil)
	return r
}

// lostMessage returns a report whose finding is about its first event, and that
// has too many later ones.
func lostMessage() *Report {
	r := New(9000, checker.Finding{Property: "unseen", What: "group g, {1 0}: sequence 1 is lost"})
	r.End = 9000
	for at := range checker.Time(2000) {
		r.Add(Operation, "client0", at, 0, fmt.Sprintf("publish {1 0}, sequence %d, %400d", at+1, 0))
	}
	return r
}

// Goal: the page works in a real browser. Each report is a frame, and the cases
// in testdata/test.js use them when all are loaded. Nothing waits for a timer.
func TestBrowser(t *testing.T) {
	chromium := testkit.Chromium(t)
	pages := must(json.Marshal([]string{html(t, failover()), html(t, handMade()), html(t, lostMessage()), html(t, New(0))}))
	path := filepath.Join(t.TempDir(), "test.html")
	text := "<meta charset=utf-8><body><script>const pages = " + string(pages) + ";\n" + string(must(os.ReadFile("testdata/test.js"))) + "</script>"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	// Not t.TempDir, which fails if a child of the browser still writes to it.
	profile := must(os.MkdirTemp("", "chromium"))
	defer os.RemoveAll(profile)

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // only ends a test that hangs
	defer cancel()
	cmd := exec.CommandContext(ctx, chromium,
		"--headless", "--no-sandbox", "--disable-gpu", "--no-first-run", "--disable-background-networking",
		"--disable-component-update", "--disable-sync", "--disable-dev-shm-usage",
		"--user-data-dir="+profile, "--dump-dom", "file://"+path)
	var stderr bytes.Buffer
	cmd.Stderr, cmd.WaitDelay = &stderr, 10*time.Second
	dom, err := cmd.Output()
	results := regexp.MustCompile(`(?m)^(ok|FAIL) .*`).FindAllString(string(dom), -1)
	for _, line := range results {
		if strings.HasPrefix(line, "FAIL") {
			t.Error(line)
		}
	}
	if len(results) != 14 {
		t.Errorf("%d cases, want 14: %v\n%s", len(results), err, stderr.Bytes())
	}
}
