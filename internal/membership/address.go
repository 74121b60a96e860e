package membership

import "strings"

// IsUsable reports whether an address can lead to a node. A node never dials
// its own, so that may say 0.0.0.0 in a cluster that works.
func IsUsable(addr string) bool {
	switch host := hostOf(addr); {
	case host == "" || host == "0.0.0.0" || host == "[::]":
		return false
	case strings.HasSuffix(addr, ":0") || len(addr) > AddrBytesMax:
		return false
	}
	// It goes into logs and answers.
	return !strings.ContainsFunc(addr, func(r rune) bool { return r <= ' ' || r > '~' })
}

// IsLoopback reports whether an address leads to the machine that dials it.
func IsLoopback(addr string) bool {
	host := hostOf(addr)
	return host == "localhost" || host == "[::1]" || strings.HasPrefix(host, "127.")
}

func hostOf(addr string) string { return addr[:max(0, strings.LastIndexByte(addr, ':'))] }
