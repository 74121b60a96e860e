package s3store

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
)

// Goal: a list whose answer is cut short is asked for again, and a service
// without conditional writes still gets its manifest.
func TestAwkwardService(t *testing.T) {
	var lists, stored atomic.Int32
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("If-None-Match") != "":
			http.Error(w, "<Error><Code>NotImplemented</Code></Error>", http.StatusNotImplemented)
		case r.Method == "PUT" && r.URL.Path == "/bucket/a b/key":
			stored.Add(1)
		case lists.Add(1) == 1:
			w.Header().Set("Content-Length", "100")
			fmt.Fprint(w, "<ListBucketResult><Contents>")
		default:
			fmt.Fprint(w, "<ListBucketResult><Contents><Key>a b/key</Key></Contents></ListBucketResult>")
		}
	}))
	defer service.Close()
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL": service.URL, "AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret",
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
	} {
		t.Setenv(name, value)
	}

	s, err := Open(t.Context(), "s3://bucket//a b/")
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Create(t.Context(), "key", []byte("text")); err != nil || stored.Load() != 1 {
		t.Errorf("%d objects: %v", stored.Load(), err)
	}
	listed := ""
	for o, err := range s.List(t.Context(), "") {
		listed += fmt.Sprint(o.Name, " ", err)
	}
	if listed != "key <nil>" {
		t.Error(listed)
	}
}
