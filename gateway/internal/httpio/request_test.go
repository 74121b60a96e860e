package httpio

import (
	"context"
	"net/http/httptest"
	"testing"
)

// BenchmarkInterruptAfter measures what each request pays so that it ends when
// its node is detached.
func BenchmarkInterruptAfter(b *testing.B) {
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		own, cancel := context.WithCancel(context.Background())
		defer cancel()
		r := Request{Request: httptest.NewRequestWithContext(own, "GET", "/", nil)}
		for pb.Next() {
			r.InterruptAfter(b.Context())()
		}
	})
}
