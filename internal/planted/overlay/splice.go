package overlay

import (
	"fmt"
	"go/scanner"
	"go/token"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/planted"
)

// word is a token of Go. Texts are compared word by word, so an edit survives
// new comments, line breaks and indentation.
type word struct {
	text       string
	start, end int // offsets
}

func sameWord(a, b word) bool { return a.text == b.text }

// scan returns the words of text, which may be any fragment of Go.
func scan(text string) (words []word) {
	lines := token.NewFileSet().AddFile("", -1, len(text))
	var s scanner.Scanner
	s.Init(lines, []byte(text), nil, 0)
	for {
		pos, tok, literal := s.Scan()
		switch {
		case tok == token.EOF:
			return words
		case tok == token.SEMICOLON && literal == "\n":
			continue
		case literal == "":
			literal = tok.String()
		}
		start := lines.Offset(pos)
		words = append(words, word{literal, start, start + len(literal)})
	}
}

// occurrences returns each index at which words has part.
func occurrences(words, part []word) (at []int) {
	for i := 0; len(part) > 0 && i+len(part) <= len(words); i++ {
		if slices.EqualFunc(words[i:i+len(part)], part, sameWord) {
			at = append(at, i)
		}
	}
	return at
}

// origin is the edit that a splice comes from.
type origin struct {
	bug  *planted.Bug
	edit planted.Edit
}

func (o origin) String() string { return fmt.Sprintf("%s:%d", o.bug.File(), o.edit.Line) }

// splice puts text in place of the bytes from start to end. Most splices are
// insertions, and those of different bugs do not get in each other's way.
type splice struct {
	start, end int
	text       string
	from       origin

	// Insertions at one offset are ordered by kind, and then by nesting, so
	// that the longer of two old texts is wrapped from further outside.
	kind    spliceKind
	nesting int
}

type spliceKind int

const (
	endsExpression spliceKind = iota
	statementAfter
	statementBefore
	beginsExpression
)

func (s splice) overlaps(other splice) bool { return s.start < other.end && other.start < s.end }

// after inserts text after the words old.
func after(old []word, text string) splice {
	end := old[len(old)-1].end
	s := splice{start: end, end: end, text: text, kind: endsExpression, nesting: len(old)}
	if strings.HasPrefix(strings.TrimLeft(text, " \t"), "\n") {
		s.kind = statementAfter
	}
	return s
}

// before inserts text before the words old.
func before(old []word, text string) splice {
	s := splice{start: old[0].start, end: old[0].start, text: text, kind: beginsExpression, nesting: -len(old)}
	if endsLine(text) {
		s.kind = statementBefore
	}
	return s
}

func endsLine(text string) bool { return strings.HasSuffix(strings.TrimRight(text, " \t"), "\n") }

// diff returns the splices that turn old, which are words of a source file,
// into text. It prefers insertions to a replacement.
func diff(old []word, text string) []splice {
	text = strings.TrimSpace(text)
	words := scan(text)
	if len(words) > 0 {
		text = text[:words[len(words)-1].end] // a comment at the end would swallow source
	}
	if splices, ok := wrap(old, words, text, 0, len(text)); ok {
		return splices
	}

	// Set aside the words that both texts begin and end with.
	head, tail := 0, 0
	common := min(len(old), len(words))
	for head < common && sameWord(old[head], words[head]) {
		head++
	}
	for head+tail < common && sameWord(old[len(old)-1-tail], words[len(words)-1-tail]) {
		tail++
	}
	from, to := 0, len(text)
	if head > 0 {
		from = words[head-1].end
	}
	if tail > 0 {
		to = words[len(words)-tail].start
	}
	changed := old[head : len(old)-tail]

	// The source may break its line between two words. New text stays on the
	// side of the break that it belongs to.
	if len(changed) == 0 && endsLine(text[from:to]) {
		return []splice{after(old[:head], text[from:to])}
	}
	if len(changed) == 0 {
		return []splice{before(old[head:], text[from:to])}
	}
	if splices, ok := wrap(changed, words[head:len(words)-tail], text, from, to); ok {
		return splices
	}
	return []splice{{start: changed[0].start, end: changed[len(changed)-1].end, text: text[from:to]}}
}

// wrap returns two insertions if words, those of text[from:to], contain old.
func wrap(old, words []word, text string, from, to int) ([]splice, bool) {
	at := occurrences(words, old)
	if len(at) == 0 {
		return nil, false
	}
	first, last := words[at[0]], words[at[0]+len(old)-1]
	splices := []splice{before(old, text[from:first.start]), after(old, text[last.end:to])}
	return slices.DeleteFunc(splices, func(s splice) bool { return strings.TrimSpace(s.text) == "" }), true
}
