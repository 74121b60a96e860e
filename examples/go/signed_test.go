//go:build linux || darwin

package example

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/mortarmq/mortarmq/broker/brokertest"
)

const users = `{"users": [{"name": "shop", "create": "mails", "publish": "mails",
	"access_keys": [{"id": "shop-1", "secret": "a-secret-of-this-test"}]}]}`

// Goal: a broker with users verifies the SDK's signatures, also behind a proxy.
// It refuses a wrong secret, and a body that was changed on the way.
func TestSigned(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	file := filepath.Join(t.TempDir(), "users.json")
	if err := os.WriteFile(file, []byte(users), 0o600); err != nil {
		t.Fatal(err)
	}
	broker, _ := url.Parse(brokertest.StartHTTP(t, "users_file="+file).URL())
	forward := httputil.NewSingleHostReverseProxy(broker)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(bytes.ReplaceAll(body, []byte("pay 1"), []byte("pay 9"))))
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()

	send := func(endpoint, secret, body string) error {
		client := sqs.New(sqs.Options{
			BaseEndpoint: &endpoint, Region: "eu-west-1", RetryMaxAttempts: 1,
			Credentials: credentials.NewStaticCredentialsProvider("shop-1", secret, ""),
		})
		queue, err := client.CreateQueue(t.Context(), &sqs.CreateQueueInput{QueueName: aws.String("mails")})
		if err == nil {
			_, err = client.SendMessage(t.Context(), &sqs.SendMessageInput{QueueUrl: queue.QueueUrl, MessageBody: &body})
		}
		return err
	}
	for _, endpoint := range []string{broker.String(), proxy.URL} {
		if err := send(endpoint, "a-secret-of-this-test", "hello"); err != nil {
			t.Error(err)
		}
	}
	for _, err := range []error{send(proxy.URL, "another secret", "hello"), send(proxy.URL, "a-secret-of-this-test", "pay 1")} {
		if err == nil || !strings.Contains(err.Error(), "SignatureDoesNotMatch") {
			t.Errorf("got %v", err)
		}
	}
}
