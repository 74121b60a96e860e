package compat

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const root = "../.."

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

func readLines(t *testing.T, path string) []string {
	t.Helper()
	return splitLines(read(t, path))
}

func splitLines(text []byte) []string {
	return strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func writeLines(t *testing.T, path string, lines []string) {
	t.Helper()
	write(t, path, []byte(strings.Join(lines, "\n")+"\n"))
}

// without returns the lines that are not among the others.
func without(lines, others []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(l string) bool { return slices.Contains(others, l) })
}

func hash(b []byte) string { return fmt.Sprintf("%x", sha256.Sum256(b)) }
