package testkit

import (
	"os/exec"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Chromium returns the command of the browser. It skips t if there is none, or
// if slow tests are left out.
func Chromium(t *testing.T) string {
	t.Helper()
	testtime.Slow(t, "it starts a browser")
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	t.Skip("SKIPPED: no Chromium is installed, so this page is not tested (on Debian: apt-get install chromium)")
	return ""
}
