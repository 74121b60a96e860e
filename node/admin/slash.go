package admin

import (
	"net/http"
	"net/url"
	"strings"
)

// A name may be a single slash, escaped as %2F in the path. But http.ServeMux
// takes a segment that is one slash for the end of the path. So such a segment
// passes the mux as a NUL, which no name has, and pathName reverses that.
const (
	slash           = "%2F"
	slashSubstitute = "%00"
)

// escapeSlash replaces segments that are a slash, see above. It refuses paths
// that have the substitute already.
func escapeSlash(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		segments := strings.Split(r.URL.EscapedPath(), "/")
		alone := false
		for i, s := range segments {
			if strings.Contains(s, slashSubstitute) {
				unknownPath(w, r)
				return
			}
			if strings.EqualFold(s, slash) {
				segments[i], alone = slashSubstitute, true
			}
		}
		if alone {
			u, inner := *r.URL, *r
			u.RawPath = strings.Join(segments, "/")
			u.Path, _ = url.PathUnescape(u.RawPath) // the path was valid with %2F, so it is with %00
			inner.URL = &u
			r = &inner
		}
		next.ServeHTTP(w, r)
	})
}

// pathName returns the topic or group that the path names.
func pathName(r *http.Request) string { return pathSegment(r, "name") }

// pathSegment returns what the path has in place of a wildcard of its route.
func pathSegment(r *http.Request, wildcard string) string {
	n := r.PathValue(wildcard)
	if n == "\x00" {
		return "/"
	}
	return n
}
