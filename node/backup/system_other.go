//go:build !linux && !darwin

package backup

// This system can neither lock nor sync a directory.

func lock(string, bool) (unlock func(), err error) { return func() {}, nil }

func syncDir(string) error { return nil }
