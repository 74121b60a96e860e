// Package crashtest finds out what a power cut could leave on a disk. Only
// tests import it.
//
// [States] lists such states of a simulated disk. A [Machine] connects real
// programs to that: it runs them under strace, and replays their system calls
// on a simulated disk. So a sync counts only if the kernel was asked for it.
//
// The disk model is that of package simdisk. It does not test whether a file
// system or a device honours a sync.
package crashtest
