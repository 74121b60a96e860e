package mutation

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// listFiles makes "go list" print source files, such as /node/apply.go.
const listFiles = `-f={{if and .Module .Module.Main}}{{range .GoFiles}}{{slice $.Dir (len $.Module.Dir)}}/{{.}} {{end}}{{end}}`

// Sample says which mutants to draw.
type Sample struct {
	Packages []string // patterns of the go command, or single files
	Since    string   // if set, only the lines changed since this commit
	Size     int
	Seed     uint64
}

// Draw returns the sample in source order, and how many mutants there are to
// draw from. It skips the packages that the program main does not link.
func (s Sample) Draw(root, main string) (mutants []*Mutant, total int, err error) {
	linked, err := output(root, "go", "list", "-deps", listFiles, main)
	if err != nil {
		return nil, 0, err
	}
	chosen, err := s.files(root)
	if err != nil {
		return nil, 0, err
	}
	linkedFiles := strings.Fields(linked)
	for _, file := range chosen {
		if !slices.Contains(linkedFiles, file) {
			continue
		}
		found, err := s.mutantsOf(root, file[1:])
		if err != nil {
			return nil, 0, err
		}
		mutants = append(mutants, found...)
	}
	total = len(mutants)
	rand.New(rand.NewPCG(s.Seed, 0)).Shuffle(total, func(i, j int) { mutants[i], mutants[j] = mutants[j], mutants[i] })
	mutants = mutants[:min(total, s.Size)]
	slices.SortStableFunc(mutants, func(a, b *Mutant) int { return cmp.Or(cmp.Compare(a.File, b.File), a.Line-b.Line) })
	return mutants, total, nil
}

// Patterns returns Packages, with each file replaced by its package.
func (s Sample) Patterns() []string {
	patterns := slices.Clone(s.Packages)
	for i, name := range patterns {
		if path.Ext(name) == ".go" {
			patterns[i] = "./" + path.Dir(name)
		}
	}
	return patterns
}

// files returns each source file of Packages once.
func (s Sample) files(root string) (files []string, err error) {
	for i, pattern := range s.Patterns() {
		list, err := output(root, "go", "list", listFiles, pattern)
		if err != nil {
			return nil, err
		}
		found := strings.Fields(list)
		if name := s.Packages[i]; name != pattern {
			file := path.Join("/", name)
			if !slices.Contains(found, file) {
				return nil, fmt.Errorf("%s is not a source file of the package %s", name, pattern)
			}
			found = []string{file}
		}
		files = append(files, slices.DeleteFunc(found, func(file string) bool { return slices.Contains(files, file) })...)
	}
	return files, nil
}

var hunkHeader = regexp.MustCompile(`(?m)^@@ \S+ \+(\d+),?(\d*)`)

func (s Sample) mutantsOf(root, file string) ([]*Mutant, error) {
	source, err := os.ReadFile(filepath.Join(root, file))
	if err != nil {
		return nil, err
	}
	mutants, err := find(file, source)
	if err != nil || s.Since == "" {
		return mutants, err
	}
	diff, err := output(root, "git", "diff", "--unified=0", "--no-color", "--no-ext-diff", "--end-of-options", s.Since, "--", file)
	isChanged := map[int]bool{}
	for _, hunk := range hunkHeader.FindAllStringSubmatch(diff, -1) {
		first, _ := strconv.Atoi(hunk[1]) // both are digits
		lines, _ := strconv.Atoi(cmp.Or(hunk[2], "1"))
		for i := range lines {
			isChanged[first+i] = true
		}
	}
	return slices.DeleteFunc(mutants, func(m *Mutant) bool { return !isChanged[m.Line] }), err
}

// output runs a command in dir, and returns its standard output.
func output(dir, name string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", name, args[0], err, stderr.String())
	}
	return string(out), nil
}
