package sim

// dropFirst removes the first item of a queue. A queue that becomes empty keeps
// its memory; with q[1:] alone the next append would allocate.
func dropFirst[T any](q []T) []T {
	if len(q) == 1 {
		return q[:0]
	}
	return q[1:]
}
