//go:build linux || darwin

package manual

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

const root = "../../.."

// programs is the directory of the programs under test.
var programs string

func TestMain(m *testing.M) {
	testtime.Overlap()
	var err error
	if programs, err = os.MkdirTemp("", "mortarmq-manual"); err != nil {
		panic(err)
	}
	code := m.Run()
	os.RemoveAll(programs)
	os.Exit(code)
}

var build = sync.OnceValues(func() ([]byte, error) {
	if built := os.Getenv("MORTARMQ_BIN"); built != "" && *nodeModules != "" {
		// .ci/clients has built the two programs that the guides use.
		return exec.Command("cp", built+"/mortarmqd", built+"/mortarmq", programs).CombinedOutput()
	}
	cmd := exec.Command("go", "build", "-ldflags=-s", "-o", programs+"/", "./cmd/...")
	cmd.Dir = root
	return cmd.CombinedOutput()
})

// wrappers come first on the PATH of a script.
var wrappers = map[string]string{
	// Load must cause no election, and no report of a slow disk.
	"mortarmqd": `case "$*" in
promote*) exec "$PROGRAMS/mortarmqd" "$@" --election-timeout-ms 3000 --disk-timeout-ms 60000 ;;
*--config*) exec "$PROGRAMS/mortarmqd" --election-timeout-ms 3000 --disk-timeout-ms 60000 "$@" ;;
*) exec "$PROGRAMS/mortarmqd" --disk-timeout-ms 60000 --listen-client 127.0.0.1:7188 --listen-admin 127.0.0.1:7190 --listen-http 127.0.0.1:7180 "$@" ;;
esac`,
	"go": `case "$*" in
"build -o bin/ ./cmd/...") ln -s "$WRAPPERS" bin ;;
"run ./cmd/"*) program=${2#./cmd/}; shift 2; exec "$program" "$@" ;;
*) exec "${REAL_GO:?the test does not know: go $*}" "$@" ;;
esac`,
}

// prelude begins each script. A command that fails ends it, unless the script
// has announced that with `fails`. `skip` skips the test.
const prelude = `
{ read -r -u 3; kill -9 0; } >/dev/null 2>&1 & disown # when the test is gone
set -E -o pipefail
expected='no command'
fails() { expected=$1; }
skip() { echo "skipped: $1"; exit 0; }
trap 'status=$?; [[ $BASH_COMMAND == "$expected" ]] || { echo "exit code $status: $BASH_COMMAND"; exit 1; }' ERR
export MORTARMQ_ADDR=127.0.0.1:7188 MORTARMQ_ADMIN=127.0.0.1:7190
await() { until [[ $(eval "$1" 2>/dev/null || true) == $2 ]]; do sleep 0.1; done; }
serving() { await 'mortarmq topics list && echo yes' '*yes'; }
healthy() { await 'mortarmq leader get' '*healthy'; }
`

// scriptTimeout only ends a script that hangs.
const scriptTimeout = 4 * time.Minute

// bash runs a script in a new directory that has docs/cluster, and returns all
// that it printed. No process of the script survives it.
func bash(t *testing.T, script string) string {
	t.Helper()
	need(t, "bash", "go")
	if out, err := build(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	dir := t.TempDir()
	withFreePorts := portReplacer(t)
	copyExample(t, dir, withFreePorts)
	bin := filepath.Join(dir, "wrappers")
	for name, text := range wrappers {
		write(t, filepath.Join(bin, name), "#!/bin/sh\n"+withFreePorts(text)+"\n")
	}
	write(t, filepath.Join(dir, "script"), withFreePorts(prelude+script))
	// Brokers inherit the output. A pipe would stay open as long as they run.
	out, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	tether, held, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer tether.Close()
	defer held.Close()

	ctx, cancel := context.WithTimeout(t.Context(), scriptTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "script")
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir, "TMPDIR=" + dir, "PROGRAMS=" + programs, "WRAPPERS=" + bin, "PATH=" + bin + ":" + programs + ":" + os.Getenv("PATH")}
	cmd.Stdout, cmd.Stderr = out, out
	cmd.ExtraFiles = []*os.File{tether}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	err = cmd.Wait()
	syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	printed := read(t, out.Name())
	if _, why, ok := strings.Cut("\n"+printed, "\nskipped: "); ok {
		t.Skip(why)
	}
	if err != nil {
		logs, _ := filepath.Glob(filepath.Join(dir, "cluster-data/*.log"))
		for _, log := range logs {
			t.Logf("%s:\n%s", filepath.Base(log), read(t, log))
		}
		t.Fatalf("%v:\n%s", err, printed)
	}
	return printed
}

// need skips the test if a program is missing.
func need(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("these commands need %s, which is not installed", name)
		}
	}
}

// copyExample copies the script and the configurations of docs/cluster.
func copyExample(t *testing.T, to string, edit func(string) string) {
	for _, name := range []string{"cluster.sh", "node1.json", "node2.json", "node3.json", "node4.json", "node5.json"} {
		path := filepath.Join("docs/cluster", name)
		write(t, filepath.Join(to, path), edit(read(t, filepath.Join(root, path))))
	}
}

// manualPort matches the ports that the manual uses.
var manualPort = regexp.MustCompile(`:71[789]\d\b`)

// portReplacer returns a function that gives each port in a text a free one,
// the same in every text.
func portReplacer(t *testing.T) func(string) string {
	free := map[string]string{}
	return func(text string) string {
		return manualPort.ReplaceAllStringFunc(text, func(port string) string {
			if free[port] == "" {
				free[port] = strings.TrimPrefix(testkit.FreeAddr(t), "127.0.0.1")
			}
			return free[port]
		})
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// write writes an executable file. It holds the lock of forks, because a child
// that inherits the open file would make it fail with "text file busy".
func write(t *testing.T, path, text string) {
	t.Helper()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}

// printsInOrder fails unless out has all of want, one after the other.
func printsInOrder(t *testing.T, out string, want []string) {
	t.Helper()
	rest := out
	for _, w := range want {
		var ok bool
		if _, rest, ok = strings.Cut(rest, w); !ok {
			t.Fatalf("%q is missing in:\n%s", w, out)
		}
	}
}

// limitParallel returns a replacement for t.Parallel that lets at most n tests
// run at once. It is for tests that keep a processor busy, which would time out
// if all of them ran together.
func limitParallel(n int) func(*testing.T) {
	slots := make(chan struct{}, n)
	return func(t *testing.T) {
		t.Parallel()
		slots <- struct{}{}
		t.Cleanup(func() { <-slots })
	}
}
