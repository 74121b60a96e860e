//go:build !linux && !darwin

package backup

import "os"

// This system can neither lock nor sync a directory, and has no user root.

func ownerOf(os.FileInfo) *owner { return nil }

func lock(string, bool) (unlock func(), err error) { return func() {}, nil }

func syncDir(string) error { return nil }
