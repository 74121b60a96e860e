//go:build linux || darwin

package cli

import (
	"bufio"
	"crypto/sha256"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: backup, restore and verify refuse what they must, and say why.
func TestBackupRefusals(t *testing.T) {
	b, top := newBroker(t, [][32]byte{sha256.Sum256([]byte("secret"))}), t.TempDir()
	if os.WriteFile(top+"/token", []byte("secret"), 0o600) != nil || os.MkdirAll(top+"/cut/partial", 0o700) != nil {
		t.Fatal("cannot write")
	}
	for _, step := range []struct {
		line string
		code int
		text string
	}{
		{"backup @/b", exitRefused, "requires a token"},
		{"backup @/b --rate 5", exitUsage, "--rate"},
		{"backup @/b --every 1m", exitRefused, "requires a token"},
		{"backup @/b --every 10ms", exitUsage, "out of range"},
		{"backup @/b --store-wait 1m", exitUsage, "needs an s3:// URL"},
		{"backup s3://bucket/mq --store-wait 1m --every 1m", exitUsage, "tries again by itself"},
		{"backup @/b --keep 1d", exitUsage, "holds one backup"},
		{"backup gs://bucket/mq", exitUsage, "gs:// is not known"},
		{"backup s3:/bucket/mq", exitUsage, "write s3://"},
		{"backup s3://key:secret/mq", exitUsage, "AWS_ACCESS_KEY_ID"},
		{"backup s3:///mq", exitUsage, "no bucket"},
		{"verify https://bucket/mq", exitUsage, "AWS_ENDPOINT_URL"},
		{"restore @/b s3://bucket/mq", exitUsage, "DATA_DIR is a URL"},
		{"restore @/b @/data --at -1h", exitUsage, "holds one backup"},
		{"backups list @/b", exitUsage, "holds one backup"},
		{"backup @", exitUsage, "no part of a backup"},
		{"backup @/token", exitUsage, "not a directory"},
		{"backup " + b.dir, exitUsage, "in use"},
		{"restore @/b @/data", exitUsage, "has no backup"},
		{"restore @/cut @/data", exitUsage, "has finished"},
		{"verify @/cut", exitRefused, "has finished"},
		{"backup @/b --token-file @/token", exitOK, "01000000000000000000000000000000"},
		{"verify @/b", exitOK, "format version"},
		{"restore @/b " + b.dir, exitUsage, "in use"},
		{"restore @/b @/data --node-id 0", exitUsage, "--node-id"},
		{"restore @/b @/data --same-cluster", exitOK, "01000000000000000000000000000000"},
		{"restore @/b @/data", exitUsage, "not empty"},
		{"restore @/b @/data --once", exitUsage, "all of this backup already"},
		{"restore @/b @/pod --once", exitOK, ""},
		{"restore @/b @/pod --once", exitOK, "stays as it is"},
		{"verify @/pod", exitOK, "format version"},
		{"backup @/b --token-file @/token", exitOK, ""},
		{"restore @/b @/pod --once", exitUsage, "move it away"},
		{"verify @/data", exitOK, "format version"},
	} {
		if out, code := b.run(strings.ReplaceAll(step.line, "@", top)); code != step.code || !strings.Contains(out, step.text) {
			t.Errorf("%s: exit %d: %s", step.line, code, out)
		}
	}
}

// Goal: only a restore waits for a store that is away without being told to.
func TestStoreWait(t *testing.T) {
	testtime.Waits(t)
	var failuresLeft atomic.Int32
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if failuresLeft.Add(-1) >= 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		http.Error(w, "<Error><Code>NoSuchBucket</Code></Error>", http.StatusNotFound)
	}))
	defer store.Close()
	t.Setenv("AWS_ENDPOINT_URL", store.URL)
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	b := newBroker(t, nil)
	for line, waits := range map[string]bool{
		"backup s3://bucket/mq": false, "backup s3://bucket/mq --store-wait 1h": true,
		"verify s3://bucket/mq": false, "restore s3://bucket/mq " + t.TempDir(): true,
	} {
		failuresLeft.Store(8) // all tries of one request
		if out, _ := b.run(line); strings.Contains(out, "NoSuchBucket") != waits {
			t.Errorf("%s: %s", line, out)
		}
	}
}

// Goal: a restore says how far it is, also while nothing arrives.
func TestRestoreProgress(t *testing.T) {
	out, in := io.Pipe()
	c := &call{Env: &Env{Stderr: in}}
	var done atomic.Int64
	done.Store(3 << 19)
	defer c.showRestored(&done, 4<<20, time.Millisecond)()
	defer out.Close()
	lines := bufio.NewReader(out)
	for range 2 {
		if line, _ := lines.ReadString('\n'); line != "mortarmq: restored 1.5 of 4.0 MiB\n" {
			t.Error(line)
		}
	}
}
