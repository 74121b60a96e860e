// Package units parses sizes, durations and times as people write them. Flags,
// the configuration, settings and the admin port all use it, so a value that
// one of them takes means the same in the others.
//
// Invariants:
//
//  1. Arithmetic is exact, and a value that overflows is refused.
//  2. A spelling that common tools read in different ways is refused with the
//     alternatives: 10M, 1,5GB, 1M as a time, 01/02/2026.
//
// It checks no ranges: those belong to the caller.
package units
