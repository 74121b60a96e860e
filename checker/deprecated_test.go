package checker

import (
	"slices"
	"testing"
)

// Goal: samples in Books are judged as those in Counters are.
func TestBooks(t *testing.T) {
	h := validHistory()
	h.Books, h.Counters = h.Counters, nil
	if v := Check(h, Options{}); len(v.Findings) > 0 {
		t.Fatal(v.Findings)
	}
	h.Books[0].Delivered++
	if v := Check(h, Options{}); !slices.ContainsFunc(v.Findings, func(f Finding) bool { return f.Property == PropertyBooks }) {
		t.Fatalf("books that do not add up: %v", v.Findings)
	}
}
