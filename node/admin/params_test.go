//go:build linux || darwin

package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Goal: each list and map of a request is refused at its limit, and a user
// without the right is refused before a byte of the body is read.
func TestListsAreBounded(t *testing.T) {
	var names strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&names, `"%d":"",`, i)
	}
	object, numbers := "{"+names.String()+`"x":""}`, strings.Repeat("1,", 1024)+"1"
	h := withUsers(t, stub{}).mux()
	for _, c := range []struct{ request, body, want string }{
		{"POST /v1/topics/b/messages", `{"headers":[` + strings.Repeat("{},", 20_000) + "{}]}", "headers has more than 256"},
		{"PUT /v1/topics/b", `{"settings":` + object + "}", "settings has more than 256"},
		{"PUT /v1/topics/b", `{"attributes":` + object + "}", "attributes has more than 256"},
		{"PATCH /v1/topics/b", `{"settings":` + object + "}", "settings has more than 256"},
		{"PATCH /v1/topics/b", `{"attributes":` + object + "}", "attributes has more than 256"},
		{"GET /v1/tail?topic=b&from=" + numbers, "", "from has more than 1024"},
		{"GET /v1/search?topic=b&partition=" + numbers, "", "partition has more than 1024"},
		{"POST /v1/queues/b/redrive?until=" + numbers, "", "until has more than 1024"},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		send := func(user string) (w *httptest.ResponseRecorder, unread int) {
			body := strings.NewReader(c.body)
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, body)
			r.Header.Set("Authorization", "Bearer "+user)
			h.ServeHTTP(w, r)
			return w, body.Len()
		}
		if w, _ := send("root"); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%.40s: %d %.200s, want %s", c.request, w.Code, w.Body, c.want)
		}
		if c.body == "" {
			continue
		}
		if w, unread := send("mover"); w.Code != http.StatusForbidden || unread != len(c.body) {
			t.Errorf("%s without the right: %d, after %d bytes", c.request, w.Code, len(c.body)-unread)
		}
	}
}
