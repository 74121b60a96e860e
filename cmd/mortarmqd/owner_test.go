//go:build linux || darwin

package main

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/node/backup"
)

// service is the user and group of the image.
const service = 65532

// Goal: what root restores belongs to the owner of the data directory, or of
// the directory above it. A broker that may not open its files says so, and
// does not blame the disk.
func TestRestoreAsRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("it needs root")
	}
	t.Parallel()
	b := backupTest{T: t}
	listen := []string{"--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0", "--storage-reserve", "0%"}
	p := start(t, append(listen, "--data-dir", t.TempDir())...)
	b.fill(1, p.client)
	a, err := admin.New(admin.Options{Addrs: []string{p.admin}})
	b.check(err)
	from := t.TempDir()
	_, err = backup.Take(t.Context(), a.Backup(), from, 0)
	b.check(err)
	p.kill()

	var home string
	for _, below := range []string{"new/data", "."} {
		home = t.TempDir()
		b.check(os.Chown(home, service, service))
		_, err = backup.Restore(t.Context(), from, filepath.Join(home, below), backup.RestoreOptions{PauseRetention: true})
		b.check(err)
		b.check(filepath.Walk(home, func(path string, info fs.FileInfo, err error) error {
			b.check(err)
			if stat := info.Sys().(*syscall.Stat_t); stat.Uid != service || stat.Gid != service {
				t.Errorf("%s belongs to %d:%d", path, stat.Uid, stat.Gid)
			}
			return nil
		}))
	}

	// Only root can reach the test's program where it is.
	b.check(exec.Command("install", os.Args[0], filepath.Join(home, ".mortarmqd")).Run())
	b.check(os.Chmod(filepath.Dir(home), 0o755))
	b.check(os.Chown(filepath.Join(home, "journal"), 0, 0))
	cmd := exec.Command(filepath.Join(home, ".mortarmqd"), append(listen, "--data-dir", home)...)
	cmd.Env = append(os.Environ(), asDaemon+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: service, Gid: service}}
	if out, err := cmd.CombinedOutput(); !bytes.Contains(out, []byte("chown -R")) {
		t.Errorf("%v: %s", err, out)
	}
}
