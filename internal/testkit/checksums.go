package testkit

import (
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// Checksums returns a checksum of each file below dir, by its path.
func Checksums(t testing.TB, dir string) map[string]uint32 {
	t.Helper()
	sums := map[string]uint32{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		h := crc32.NewIEEE()
		_, err = io.Copy(h, f)
		sums[path] = h.Sum32()
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sums
}
