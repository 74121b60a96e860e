//go:build linux || darwin

package gateway_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	stdnet "net"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/server"
)

// signed posts a form that a key has signed.
func (c caller) signed(key access.Key, body string) answer {
	c.t.Helper()
	date := time.Now().UTC().Format("20060102T150405Z")
	scope := date[:8] + "/eu-west-1/sqs/aws4_request"
	request := fmt.Sprintf("POST\n/\n\nhost:mq\nx-amz-date:%s\n\nhost;x-amz-date\n%x", date, sha256.Sum256([]byte(body)))
	sum := []byte("AWS4" + key.Secret)
	for _, part := range append(strings.Split(scope, "/"), fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", date, scope, sha256.Sum256([]byte(request)))) {
		mac := hmac.New(sha256.New, sum)
		mac.Write([]byte(part))
		sum = mac.Sum(nil)
	}
	return c.form("/", body, "Host", "mq", "X-Amz-Date", date,
		"Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s,SignedHeaders=host;x-amz-date,Signature=%x", key.ID, scope, sum))
}

// Goal: a request that a follower has verified has its user's rights at the
// leader. Neither part of a key is a token, and no log has the secret.
func TestSQSSigned(t *testing.T) {
	t.Parallel()
	key := access.Key{ID: "shop-1", Secret: "a-secret-of-this-test"}
	shop := user("shop", "create", "publish")
	shop["access_keys"] = []object{{"id": key.ID, "secret": key.Secret}}
	nodes := startCluster(t, server.Options{}, map[string]string{"users_file": usersFile(t, shop)})
	_, followers := byRole(t, nodes)
	c := followers[0].caller

	c.signed(key, "Action=GetCallerIdentity").contains("<Arn>arn:aws:iam::000000000000:user/shop</Arn><UserId>shop</UserId>")
	c.signed(key, "Action=CreateQueue&QueueName=q").ok()
	c.signed(key, "Action=SendMessage&QueueUrl=q&MessageBody="+strings.Repeat("x", 1<<20)).ok()
	c.signed(key, "Action=ReceiveMessage&QueueUrl=q").contains("<Code>AccessDenied</Code>")

	const send = "Action=SendMessage&QueueUrl=q&MessageBody=x"
	c.signed(access.Key{ID: key.ID, Secret: "wrong"}, send).contains("<Code>SignatureDoesNotMatch</Code>")
	c.signed(access.Key{ID: "shop-2", Secret: key.Secret}, send).contains("<Code>InvalidClientTokenId</Code>")
	c.as(key.ID).sqs("SendMessage", "q", object{"MessageBody": "x"}).fault("IncompleteSignature", "")
	for _, token := range []string{key.ID, key.Secret} {
		c.as(token).form("/", send).contains("<Code>InvalidClientTokenId</Code>")
		c.as(token).do("GET", "/v1/topics/q", "").refused(401, "AUTH_FAILED", "")
	}
	c.as("shop").counts("q", "1", "0", "0")
	for _, n := range nodes {
		if log := n.log.String(); strings.Contains(log, key.Secret) || strings.Contains(log, key.Token()) {
			t.Error(log)
		}
	}
}

// Goal: a token is no access key id of a presigned URL, which nothing would
// verify and which would never expire.
func TestSQSPresignedToken(t *testing.T) {
	c := start(t, "users_file="+usersFile(t, user("shop", allRights...)))
	const url = "/?Action=ListQueues&X-Amz-Credential=shop%2F20200101%2Feu-west-1%2Fsqs%2Faws4_request&X-Amz-Expires=1&X-Amz-Signature=00"
	c.do("GET", url, "").contains("<Code>InvalidClientTokenId</Code>")
	c.as("shop").sqs("ListQueues", "", nil).ok()
}

// Goal: callers who know only the id of a key, and withhold their bodies, keep
// half of the port's requests and connections. Those without an id keep none.
func TestSQSUnverifiedRequests(t *testing.T) {
	t.Parallel()
	key := access.Key{ID: "shop-1", Secret: "a-secret-of-this-test"}
	shop := user("shop", allRights...)
	shop["monitor"] = true
	shop["access_keys"] = []object{{"id": key.ID, "secret": key.Secret}}
	n := startNode(t, server.Options{HTTPTimeout: time.Hour}, map[string]string{"users_file": usersFile(t, shop), "http_max_connections": "4"})
	n.token = "shop" // for the metrics too
	withhold := func(id string) stdnet.Conn {
		date := time.Now().UTC().Format("20060102T150405Z")
		conn := n.connect(t, fmt.Sprintf("POST / HTTP/1.1\r\nHost: mq\r\nContent-Length: 1\r\nX-Amz-Date: %s\r\n"+
			"Authorization: AWS4-HMAC-SHA256 Credential=%s/%.8[1]s/eu-west-1/sqs/aws4_request,SignedHeaders=host,Signature=00\r\n\r\n", date, id))
		_ = conn.SetReadDeadline(time.Now().Add(time.Minute)) // if it is closed, Read says so
		return conn
	}
	held := []stdnet.Conn{withhold(key.ID), withhold(key.ID)}
	n.awaitMetric("requests_in_progress 2")
	for id, code := range map[string]string{key.ID: "ServiceUnavailable", "unknown": "InvalidClientTokenId"} {
		if text, err := io.ReadAll(withhold(id)); err != nil || !strings.Contains(string(text), code) {
			t.Errorf("the connection of %s must end with %s: %v after %q", id, code, err, text)
		}
		n.awaitMetric("connections 2")
	}
	n.createQueue("q", nil)

	for _, conn := range held {
		conn.Close()
	}
	n.awaitMetric("requests_in_progress 0")
	for range 3 {
		n.signed(key, "Action=ListQueues").ok()
	}
}
