//go:build unix

// Package switches is called by mutated source. Package mutation copies this
// file into its build, and no other program links it.
package switches

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const heapBytesMax = 6 << 30

var (
	isOn [1 << 16]bool
	// counts says how often each mutant makes a difference, up to 255.
	counts = make([]byte, len(isOn))
)

func init() {
	for _, word := range strings.Fields(os.Getenv("MUTANTS")) {
		isOn[must(strconv.Atoi(word))] = true
	}
	if path := os.Getenv("MUTANTS_COUNTS"); path != "" {
		// A mapped file needs no hook at the program's exit.
		f := must(os.OpenFile(path, os.O_RDWR, 0))
		defer f.Close()
		counts = must(syscall.Mmap(int(f.Fd()), 0, len(counts), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED))
	}
	if limit := os.Getenv("MUTANTS_CPU"); limit != "" {
		go watch(must(time.ParseDuration(limit)))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// watch ends a run that hangs. It measures CPU time, so that a busy machine
// kills no mutant.
func watch(limit time.Duration) {
	var usage syscall.Rusage
	var memory runtime.MemStats
	for range time.Tick(200 * time.Millisecond) {
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // the arguments are valid
		runtime.ReadMemStats(&memory)
		if time.Duration(usage.Utime.Nano()) > limit || memory.HeapAlloc > heapBytesMax {
			fmt.Println("hang: out of time or memory")
			os.Exit(1)
		}
	}
}

// Choose returns the mutated value if the mutant is on, or else the original.
func Choose[T comparable](mutant int, original, mutated T) T {
	if original != mutated && counts[mutant] < 255 {
		counts[mutant]++
	}
	if isOn[mutant] {
		return mutated
	}
	return original
}

// Less is a < b, which the mutant turns into a <= b.
func Less[T cmp.Ordered](mutant int, a, b T) bool { return Choose(mutant, a < b, a <= b) }

// Greater is a > b, which the mutant turns into a >= b.
func Greater[T cmp.Ordered](mutant int, a, b T) bool { return Choose(mutant, a > b, a >= b) }

// Argument is a mutant that drops one argument of min or max.
type Argument struct{ Mutant, Index int }

// Min is the builtin min, without an argument whose mutant is on.
func Min[T cmp.Ordered](mutants []Argument, values ...T) T {
	return reduce(mutants, values, func(a, b T) T { return min(a, b) })
}

// Max is the builtin max, without an argument whose mutant is on.
func Max[T cmp.Ordered](mutants []Argument, values ...T) T {
	return reduce(mutants, values, func(a, b T) T { return max(a, b) })
}

// reduce does not allocate, because some tests count allocations.
func reduce[T cmp.Ordered](mutants []Argument, values []T, pick func(a, b T) T) T {
	without := func(index int) T {
		result := values[(index+1)%len(values)]
		for i, value := range values {
			if i != index {
				result = pick(result, value)
			}
		}
		return result
	}
	result := pick(values[0], without(0))
	for _, m := range mutants {
		result = Choose(m.Mutant, result, without(m.Index))
	}
	return result
}
