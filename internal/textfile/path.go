package textfile

import (
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"
)

// ExpandHome replaces a leading ~ by the home directory. A shell does not do
// that in a file, in quotes or in --flag=~/name.
func ExpandHome(path string) (string, error) {
	rest, ok := strings.CutPrefix(path, "~")
	if !ok || rest != "" && !os.IsPathSeparator(rest[0]) {
		return path, nil
	}
	if home, err := os.UserHomeDir(); err == nil {
		return filepath.Join(home, rest), nil
	}
	u, err := user.Current() // a service often has no $HOME
	if err != nil || u.HomeDir == "" {
		return "", fmt.Errorf("%s: the home directory is not known: write the whole path", path)
	}
	return filepath.Join(u.HomeDir, rest), nil
}

// Path returns where to read the file that a person has named: at path if it
// exists, and otherwise at ExpandHome(path).
func Path(path string) string {
	if _, err := os.Lstat(path); err == nil {
		return path
	}
	if expanded, err := ExpandHome(path); err == nil {
		return expanded
	}
	return path
}

// Read returns the decoded text of the file at Path(path).
func Read(path string) ([]byte, error) {
	data, err := os.ReadFile(Path(path))
	return Decode(data), err
}
