package wire

import (
	"strings"
	"unicode/utf8"
)

// MaxWorkerLen bounds the name of a worker.
const MaxWorkerLen = 255

var errWorkerName = malformed("a worker's name is at most 255 bytes of UTF-8, without control characters")

// CheckWorkerName returns an error if a Receive may not have this Worker.
func CheckWorkerName(name string) error {
	if len(name) > MaxWorkerLen || !utf8.ValidString(name) || strings.ContainsFunc(name, isControl) {
		return errWorkerName
	}
	return nil
}

var errWorkerVersion = malformed("a worker's version is at most 255 bytes of UTF-8, without control characters")

// CheckWorkerVersion returns an error if a Receive may not have this Version.
func CheckWorkerVersion(version string) error {
	if CheckWorkerName(version) != nil {
		return errWorkerVersion
	}
	return nil
}
