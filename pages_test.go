package mortarmq

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// readPages returns the text of each Markdown file in the repository, by path.
func readPages(t *testing.T) map[string]string {
	pages := map[string]string{}
	patterns := strings.Fields("*.md .github/*.md bench/*.md docs/*.md docs/*/*.md docs/*/*/*.md examples/*.md examples/*/*.md clients/*/*.md")
	for _, pattern := range patterns {
		names, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			text, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			pages[filepath.ToSlash(name)] = string(text)
		}
	}
	return pages
}

// Goal: the links of all pages lead to existing files and headings.
func TestLinks(t *testing.T) {
	for name, text := range readPages(t) {
		checkLinks(t, name, text)
	}
}

// Goal: each page is at most two clicks from the README, because that links to
// the index, and the index links to every page.
func TestIndexIsComplete(t *testing.T) {
	const index = "docs/README.md"
	pages := readPages(t)
	if !strings.Contains(pages["README.md"], "]("+index+")") {
		t.Error("the README does not link to the index")
	}
	listed := map[string]bool{index: true}
	for _, m := range link.FindAllStringSubmatch(pages[index], -1) {
		listed[path.Join("docs", m[1])] = true
	}
	for name := range pages {
		if strings.HasPrefix(name, "docs/") && !listed[name] {
			t.Errorf("add %s to %s", name, index)
		}
	}
}

// Goal: the README stays short, and its first command starts the broker.
func TestReadme(t *testing.T) {
	readme := readPages(t)["README.md"]
	if lines := strings.Count(readme, "\n"); lines > 160 {
		t.Errorf("the README has %d lines: move some to the manual", lines)
	}
	for line := range strings.SplitSeq(readme, "\n") {
		if len(line) > 120 && !strings.HasPrefix(line, "|") {
			t.Errorf("wrap this line of the README at 120 columns: %s", line)
		}
	}
	withoutCode := regexp.MustCompile("(?s)```.*?```").ReplaceAllString(readme, "")
	if _, commands, _ := strings.Cut(withoutCode, "\n    "); !strings.HasPrefix(commands, "go run ./cmd/mortarmqd\n") {
		t.Error("the first command of the README does not start the broker")
	}
}

// Goal: if a comment cites a page, the page exists and has the heading or
// paragraph that the comment names.
func TestCitations(t *testing.T) {
	pages := map[string]string{} // text by base name; pages with the same name are joined
	for name, text := range readPages(t) {
		pages[path.Base(name)] += text
	}
	cited := 0
	for _, p := range load(t) {
		for _, f := range p.Syntax {
			for _, group := range f.Comments {
				for _, cite := range citation.FindAllStringSubmatch(unwrap(group.Text()), -1) {
					cited++
					text, ok := pages[cite[1]]
					if at := p.Fset.Position(group.Pos()); !ok {
						t.Errorf("%s: there is no page %s", at, cite[1])
					} else if cite[2] != "" && !leadsIn(text, cite[2]) {
						t.Errorf("%s: %s has no heading or paragraph that begins with %q", at, cite[1], cite[2])
					}
				}
			}
		}
	}
	if cited < 50 {
		t.Errorf("only %d citations were found", cited)
	}
}

var (
	citation = regexp.MustCompile(`\b([a-z-]+\.md)\b(?:, "([^"]+)")?`)
	link     = regexp.MustCompile(`(?:\]\(|src=")([^)"#: ]*)(?:#([^)]+))?[)"]`)
	heading  = regexp.MustCompile(`(?m)^#+ (.*)`)
	noAnchor = regexp.MustCompile(`[^a-z0-9_ -]`)
)

// unwrap joins the lines of a comment.
func unwrap(s string) string { return strings.Join(strings.Fields(s), " ") }

// leadsIn reports whether a heading, a paragraph or a list item of the page
// begins with words.
func leadsIn(page, words string) bool {
	begin := strings.NewReplacer("*", "", "`", "")
	words = begin.Replace(words)
	for _, line := range strings.Split(page, "\n") {
		line = strings.TrimLeft(begin.Replace(line), "#-0123456789. ")
		if strings.HasPrefix(strings.ToLower(line), strings.ToLower(words)) {
			return true
		}
	}
	return false
}

func checkLinks(t *testing.T, name, text string) {
	for _, m := range link.FindAllStringSubmatch(text, -1) {
		target := name
		if m[1] != "" {
			target = filepath.Join(filepath.Dir(name), m[1])
		}
		if _, err := os.Stat(target); err != nil {
			t.Errorf("%s: the link to %s leads nowhere", name, m[1])
		} else if m[2] != "" && !hasAnchor(t, target, m[2]) {
			t.Errorf("%s: %s has no heading for #%s", name, target, m[2])
		}
	}
}

// hasAnchor reports whether a page has the anchor, as GitHub makes one of each
// heading.
func hasAnchor(t *testing.T, page, anchor string) bool {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range heading.FindAllStringSubmatch(string(text), -1) {
		words := noAnchor.ReplaceAllString(strings.ToLower(m[1]), "")
		if strings.ReplaceAll(words, " ", "-") == anchor {
			return true
		}
	}
	return strings.Contains(string(text), `<a id="`+anchor+`">`)
}

// Goal: the pages name files that exist.
func TestNamedFiles(t *testing.T) {
	named := regexp.MustCompile("(?:`|as )((?:[a-z]+/)+[a-z_]*(?:<br>)?[a-z_]+(?:\\.[a-z]+)?)[`\n]")
	found := 0
	for _, page := range []string{
		"ARCHITECTURE.md", "CONTRIBUTING.md", "SIMULATION.md", "docs/contributing/recipes.md", "docs/contributing/releasing.md",
		"docs/spec/simulator.md", "docs/design/reading.md",
	} {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range named.FindAllStringSubmatch(string(text), -1) {
			found++
			if _, err := os.Stat(strings.Replace(m[1], "<br>", "/", 1)); err != nil {
				t.Errorf("%s names %s, which does not exist", page, m[1])
			}
		}
	}
	if found < 50 {
		t.Error("names of files found:", found)
	}
}
