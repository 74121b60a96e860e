//go:build linux || darwin

package compat

import (
	"bytes"
	"crypto/md5"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// backupsURL is where the tests keep backups in a bucket.
const backupsURL = "s3://bucket/mq"

// bucket is as much of S3 as a backup needs. Each object is a file, so that
// Pack can freeze the bucket.
type bucket struct {
	dir string
	mu  sync.Mutex
}

// withBucket returns an operator whose backupsURL leads to the files in dir.
func (o operator) withBucket(dir string) operator {
	server := httptest.NewServer(&bucket{dir: dir})
	o.t.Cleanup(server.Close)
	o.env = append([]string{
		"AWS_ENDPOINT_URL=" + server.URL, "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret", "AWS_EC2_METADATA_DISABLED=true",
	}, o.env...)
	return o
}

// restoreBucket verifies the backups in dir, and restores the newest one as the
// same cluster.
func (p programs) restoreBucket(t *testing.T, dir string) (restored string) {
	t.Helper()
	o, restored := operator{t: t, programs: p}.withBucket(dir), t.TempDir()
	o.do("", "verify %s", backupsURL)
	o.do("", "restore --same-cluster %s %s", backupsURL, restored)
	return restored
}

func (b *bucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the caller is gone
	}
	b.mu.Lock()
	defer b.mu.Unlock()

	key := strings.Trim(strings.TrimPrefix(r.URL.Path, "/bucket"), "/")
	path := filepath.Join(b.dir, key)
	stored, missing := os.ReadFile(path)
	switch {
	case key == "" && r.URL.Query().Has("list-type"):
		err = b.list(w, r.URL.Query().Get("prefix"))
	case key == "":
		refuse(w, http.StatusNotImplemented, "NotImplemented")
	case r.Method == http.MethodPut && missing == nil && r.Header.Get("If-None-Match") == "*":
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case r.Method == http.MethodPut:
		w.Header().Set("ETag", entityTag(body))
		err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, body, 0o600))
	case missing != nil:
		refuse(w, http.StatusNotFound, "NoSuchKey")
	case r.Method == http.MethodDelete:
		err = os.Remove(path)
	default:
		w.Header().Set("ETag", entityTag(stored))
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(stored))
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// list answers with one page. The prefix is empty, or ends with a slash.
func (b *bucket) list(w io.Writer, prefix string) error {
	type object struct{ Key, ETag string }
	type folder struct{ Prefix string }
	var page struct {
		XMLName        xml.Name `xml:"ListBucketResult"`
		Contents       []object
		CommonPrefixes []folder
	}
	entries, err := os.ReadDir(filepath.Join(b.dir, prefix))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, entry := range entries {
		key := prefix + entry.Name()
		if entry.IsDir() {
			page.CommonPrefixes = append(page.CommonPrefixes, folder{key + "/"})
			continue
		}
		content, err := os.ReadFile(filepath.Join(b.dir, key))
		if err != nil {
			return err
		}
		page.Contents = append(page.Contents, object{key, entityTag(content)})
	}
	return xml.NewEncoder(w).Encode(page)
}

func entityTag(content []byte) string { return fmt.Sprintf(`"%x"`, md5.Sum(content)) }

func refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}
