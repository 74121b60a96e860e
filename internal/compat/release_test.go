package compat

import (
	"archive/tar"
	"bytes"
	"errors"
	"flag"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

var renew = flag.String("release", "", "with -run Renew: make the records from this commit")

const (
	root          = "../.."
	releaseRecord = "testdata/release.txt"
)

func read(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func write(t *testing.T, path string, data []byte) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, data, 0o644)); err != nil {
		t.Fatal(err)
	}
}

func git(args ...string) ([]byte, error) {
	return exec.Command("git", append([]string{"-C", root}, args...)...).Output()
}

// checkOut writes the tree of a commit into dir. It skips the test if git does
// not have the commit.
func checkOut(t *testing.T, commit, dir string) {
	t.Helper()
	archive, err := git("archive", commit)
	if err != nil {
		t.Skipf("the release is built from the history of git, which lacks %s here: %v", commit, err)
	}
	for r := tar.NewReader(bytes.NewReader(archive)); ; {
		h, err := r.Next()
		if err == io.EOF {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		if h.Typeflag == tar.TypeReg {
			data, err := io.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			write(t, filepath.Join(dir, h.Name), data)
		}
	}
}

// TestRenew is no test. It writes the records of a release.
func TestRenew(t *testing.T) {
	if *renew == "" {
		t.Skip("only with -release COMMIT")
	}
	commit, err := git("rev-parse", "--verify", *renew+"^{commit}")
	if err != nil {
		t.Fatalf("-release %s: git knows no such commit", *renew)
	}
	tree := t.TempDir()
	checkOut(t, strings.TrimSpace(string(commit)), tree)
	write(t, releaseRecord, commit)
	write(t, apiRecord, recordAPI(t, tree))
}
