// Package jwttext tells the text of a JWT from a static token, without
// verifying it. The libraries for Python and TypeScript have the same rule.
package jwttext

import (
	"slices"
	"strings"
)

// starts are the base64 of "{" followed by a key, a space or a line break. The
// dots are not required, because a token's file may be half written.
var starts = []string{"eyJ", "eyA", "ewo", "ew0"}

// Is reports whether a token begins like a JWT.
func Is(token string) bool {
	return slices.ContainsFunc(starts, func(start string) bool { return strings.HasPrefix(token, start) })
}

// Pattern returns a regular expression for a whole JWT within other text. Its
// minimum lengths spare names that only begin in the same way.
func Pattern() string {
	return "(?:" + strings.Join(starts, "|") + `)[\w-]{8,}\.[\w-]{16,}\.[\w-]{32,}`
}
