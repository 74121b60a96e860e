//go:build !linux

package bench

import "os"

// syncData makes the data of f durable. On macOS, Sync uses F_FULLFSYNC, as the
// broker does.
func syncData(f *os.File) error { return f.Sync() }
