package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"strings"
	"time"
)

// Path is where the console is on the admin port.
const Path = "/ui/"

//go:embed ui
var files embed.FS

const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// contentTypes maps file extensions to content types. Package mime is not used,
// because its results depend on the machine, and a browser rejects a module
// with the wrong type.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".svg":  "image/svg+xml",
}

// Handler serves the console's files, and redirects a browser from "/" to the
// console. All other requests go to next.
func Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			next.ServeHTTP(w, r)
			return
		}
		if r.URL.Path == "/" {
			w.Header().Set("Vary", "Accept")
		}
		browser := strings.Contains(r.Header.Get("Accept"), "text/html")
		if r.URL.Path+"/" == Path || r.URL.Path == "/" && browser {
			// http.Redirect would make the location absolute, which loses the
			// path prefix of a reverse proxy.
			w.Header().Set("Location", Path[1:])
			w.WriteHeader(http.StatusFound)
			return
		}
		if !strings.HasPrefix(r.URL.Path, Path) || !serveFile(w, r) {
			next.ServeHTTP(w, r)
		}
	})
}

// serveFile serves the embedded file at the request's path. If there is no such
// file, it writes nothing and returns false.
func serveFile(w http.ResponseWriter, r *http.Request) bool {
	name := r.URL.Path[1:]
	if r.URL.Path == Path {
		name += "index.html"
	}
	content, err := files.ReadFile(name)
	if name == settingTablePath {
		content = settingTable()
	} else if err != nil {
		return false
	}

	h := w.Header()
	h.Set("Content-Type", contentTypes[path.Ext(name)])
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Frame-Options", "DENY")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Referrer-Policy", "no-referrer")
	// The browser revalidates each file on every load, so it never uses a
	// cached module from before an upgrade.
	h.Set("Cache-Control", "no-cache")
	h.Set("ETag", fmt.Sprintf(`"%.12x"`, sha256.Sum256(content)))
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	return true
}
