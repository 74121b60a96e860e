package sqs

import (
	"crypto/sha256"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/node/access"
)

// botocore has made these signatures, with testKey at signedAt.
const (
	signedURL     = "http://mq:7180/000000000000/a%2Bb?b=2&a.1=x%20y&a=%C3%A9&a=1"
	authorization = "AWS4-HMAC-SHA256 Credential=shop-1/20260102/eu-west-1/sqs/aws4_request, SignedHeaders=host;x-amz-date;x-note, " +
		"Signature=3178136206c1c5f4c055081fb0ca2c2656035ba779ac819b8e8343e89e337ea1"
	presignedURL = "http://mq:7180/?Action=ListQueues&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=shop-1%2F20260102%2Feu-west-1%2Fsqs%2Faws4_request" +
		"&X-Amz-Date=20260102T030405Z&X-Amz-Expires=3600&X-Amz-SignedHeaders=host" +
		"&X-Amz-Signature=f14ceb95dbaae29ba903f79c7c75d366466982f24d6a646ef970b5f3baa65bef"
)

var (
	testKey  = access.Key{ID: "shop-1", Secret: "a-secret-of-this-test"}
	signedAt = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
)

func signedRequest() *http.Request {
	r := httptest.NewRequest("POST", signedURL, strings.NewReader("Action=PurgeQueue"))
	r.Header = http.Header{"Authorization": {authorization}, "X-Amz-Date": {"20260102T030405Z"}, "X-Note": {"a   b"}}
	return r
}

func verify(r *http.Request, key access.Key, age time.Duration) error {
	return Verify(&httpio.Request{Request: r, W: httptest.NewRecorder(), Limits: &httpio.Limits{BytesMax: 1 << 20}}, key, signedAt.Add(age))
}

// Goal: a signature of an SDK holds within its window, and not after a change
// of anything that decides what the request does.
func TestSignature(t *testing.T) {
	const mismatch = "does not match the signature"
	set := func(name, value string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set(name, value) }
	}
	edit := func(old, new string) func(*http.Request) {
		return set("Authorization", strings.Replace(authorization, old, new, 1))
	}
	presigned := func(url string) func(*http.Request) {
		return func(r *http.Request) { *r = *httptest.NewRequest("GET", url, nil) }
	}
	unchanged := func(*http.Request) {}
	for i, c := range []struct {
		change func(*http.Request)
		age    time.Duration
		words  string
	}{
		{unchanged, skewMax, ""},
		{unchanged, -skewMax, ""},
		{unchanged, skewMax + time.Second, "Signature expired: 20260102T030405Z is now earlier than 20260102T030406Z (20260102T031906Z - 15 min.)"},
		{unchanged, -skewMax - time.Second, "Signature not yet current"},
		{set("X-Forwarded-For", "10.0.0.1"), 0, ""},
		{func(r *http.Request) { r.Host, r.Header["X-Forwarded-Host"] = "node1", []string{"mq:7180, proxy"} }, 0, ""},
		{func(r *http.Request) { r.Host = "node1" }, 0, `arrived as "node1"`},
		{func(r *http.Request) { r.Body = io.NopCloser(strings.NewReader("Action=DeleteQueue")) }, 0, mismatch},
		{func(r *http.Request) { r.URL.Path = "/000000000000/other" }, 0, mismatch},
		{func(r *http.Request) { r.URL.RawQuery += "&QueueUrl=other" }, 0, mismatch},
		{func(r *http.Request) { r.URL.RawQuery += "&QueueUrl=other;" }, 0, "malformed"},
		{func(r *http.Request) { r.Method = "GET" }, 0, mismatch},
		{set("X-Note", "a c"), 0, mismatch},
		{set("X-Amz-Date", "20260102T030406Z"), 0, mismatch},
		{set("X-Amz-Date", "soon"), 0, "X-Amz-Date"},
		{set(targetHeader, targetPrefix+"DeleteQueue"), 0, "must be a 'SignedHeader'"},
		{edit("host;", ""), 0, "must be a 'SignedHeader'"},
		{edit("host;", "host;x-note;"), 0, "twice"},
		{edit("Signature=", "S="), 0, "requires the parameters"},
		{edit("HMAC", "ECDSA-P256"), 0, "algorithm"},
		{edit("20260102", "20260101"), 0, "Credential scope"},
		{edit("/sqs/", "/s3/"), 0, `service "s3"`},
		{presigned(presignedURL), time.Hour, ""},
		{presigned(presignedURL), time.Hour + time.Second, "Signature expired"},
		{presigned(strings.Replace(presignedURL, "3600", "7200", 1)), 0, mismatch},
		{presigned(strings.Replace(presignedURL, "3600", "604801", 1)), 0, "X-Amz-Expires"},
	} {
		r := signedRequest()
		c.change(r)
		if err := verify(r, testKey, c.age); (err == nil) != (c.words == "") || err != nil && !strings.Contains(err.Error(), c.words) {
			t.Errorf("case %d: %v", i, err)
		}
	}
	if err := verify(signedRequest(), access.Key{ID: testKey.ID, Secret: "another"}, 0); err == nil || faultOf(err).kind != wrongSignature {
		t.Errorf("a wrong secret gets %v", err)
	}
}

// Goal: a path may be signed normalized or as it is sent, and with the header
// Date as botocore writes it.
func TestSignedPathAndDate(t *testing.T) {
	for path, value := range map[string]string{
		"//":                       "bbb150f720d428c5db0b3449f01271b3c16818e055e35afa50f6a9fb897d0623",
		"//000000000000/./x/../q/": "e966e2eca7f56fa65f93759a30f7a8fef4c827386b71f3cd60b986635aeeb88a",
		"//000000000000/q":         "89dd4e32e1adf50e9aaa05161d07679932ef5f98b37e90131a20a531027d2529", // as it is sent
	} {
		r := httptest.NewRequest("POST", "http://mq:7180"+path, nil)
		r.Header.Set("Date", "Fri, 02 Jan 2026 03:04:05 -0000")
		r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=shop-1/20260102/eu-west-1/sqs/aws4_request, SignedHeaders=date;host, Signature="+value)
		if err := verify(r, testKey, 0); err != nil {
			t.Errorf("%s: %v", path, err)
		}
		r.URL.Path += "/../other"
		if verify(r, testKey, 0) == nil {
			t.Errorf("the signature of %s holds for another queue", path)
		}
	}
}

// Goal: bodies whose signature is not checked yet get half of the port's
// memory, and give it back.
func TestUnverifiedBodies(t *testing.T) {
	limits := &httpio.Limits{BytesMax: 1 << 20}
	for _, c := range []struct {
		size int
		want kind
	}{{400 << 10, wrongSignature}, {600 << 10, unavailable}, {400 << 10, wrongSignature}} {
		r := &httpio.Request{Request: signedRequest(), W: httptest.NewRecorder(), Limits: limits}
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(strings.Repeat("x", c.size))), int64(c.size)
		err := Verify(r, testKey, signedAt)
		if r.End(); faultOf(err).kind != c.want || limits.Used() != 0 {
			t.Errorf("%d bytes: %v, and %d are in use", c.size, err, limits.Used())
		}
	}
}

// Goal: a body counts as unverified until its signature holds, or else until
// its request ends.
func TestUnverifiedUntilEnd(t *testing.T) {
	limits := &httpio.Limits{BytesMax: 1 << 20}
	body := strings.Repeat("x", 300<<10)
	send := func(secret string) (*httpio.Request, error) {
		r := &httpio.Request{Request: signedRequest(), W: httptest.NewRecorder(), Limits: limits}
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
		s, _ := parseSignature(r.Request) // TestSignature shows that it can
		right := s.sign(secret, s.canonicalRequest(r.Request, r.Host, signedPaths(r.URL)[0], sha256.Sum256([]byte(body))))
		r.Header.Set("Authorization", strings.Replace(authorization, s.value, right, 1))
		return r, Verify(r, testKey, signedAt)
	}
	if _, err := send(testKey.Secret); err != nil {
		t.Fatal(err)
	}
	refused, err := send("another")
	if faultOf(err).kind != wrongSignature {
		t.Errorf("beside a verified body: %v", err)
	}
	if _, err := send("another"); faultOf(err).kind != unavailable {
		t.Errorf("beside a refused body: %v", err)
	}
	refused.End()
	if _, err := send(testKey.Secret); err != nil {
		t.Errorf("after its end: %v", err)
	}
}

// Goal: without the secret, no header and no query string gets a request in.
func FuzzSignature(f *testing.F) {
	f.Add(authorization, "20260102T030405Z", "")
	f.Add("", "", presignedURL[strings.IndexByte(presignedURL, '?')+1:])
	f.Fuzz(func(t *testing.T, authorization, date, query string) {
		r := signedRequest()
		r.Header["Authorization"], r.Header["X-Amz-Date"], r.URL.RawQuery = []string{authorization}, []string{date}, query
		if err := verify(r, access.Key{ID: testKey.ID, Secret: "another"}, 0); err == nil || faultOf(err).party() != "Sender" {
			t.Errorf("got %v", err)
		}
	})
}
