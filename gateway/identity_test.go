//go:build linux || darwin

package gateway_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/node/access/authn"
	"github.com/mortarmq/mortarmq/node/access/authn/testissuer"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/server"
	"github.com/mortarmq/mortarmq/wire/api"
)

// signOn is a users file in which each user also has the JWTs whose subject is
// its name.
type signOn struct {
	*testissuer.Issuer
	t      *testing.T
	path   string
	hangUp chan os.Signal
}

func newSignOn(t *testing.T, users ...object) *signOn {
	s := &signOn{testissuer.Start(t), t, writeFile(t, ""), make(chan os.Signal)}
	s.setUsers(users...)
	return s
}

func (s *signOn) setUsers(users ...object) {
	for _, u := range users {
		u["oidc"] = object{"issuer": s.URL, "audience": testissuer.Audience, "claims": object{"sub": u["name"]}}
	}
	text := toJSON(object{"issuers": []object{{"url": s.URL, "ca_file": s.CAFile}}, "users": users})
	if err := os.Rename(writeFile(s.t, text), s.path); err != nil {
		s.t.Fatal(err)
	}
}

// useAllOptions rewrites the file so that it needs every option of issuers and
// rules. It returns a function that signs in as a user.
func (s *signOn) useAllOptions(users []object) func(c caller, name string) caller {
	rule := func(claims object) object {
		return object{"issuer": s.URL, "audience": testissuer.Audience, "scopes": "mq", "claims": claims}
	}
	for _, u := range users {
		u["priority"], u["oidc"] = 1, rule(object{"realm": object{"roles": u["name"]}, "email": "a@example.com"})
	}
	outranked := user("outranked", allRights...)
	outranked["oidc"] = rule(object{"email": "a@example.com"})
	s.path = writeFile(s.t, toJSON(object{"users": append(users, outranked), "issuers": object{
		"url": s.URL, "ca_file": s.CAFile, "keys_url": s.URL + "/keys", "audience_claim": "client_id", "subject_claim": "common_name",
		"token_header": "X-Assertion", "issuer_without_scheme": true, "assume_email_verified": true,
	}}))
	return func(c caller, name string) caller {
		c.tokenHeader = "X-Assertion"
		return c.as(s.SignInDialect(name))
	}
}

// reloadUntil sends SIGHUP to the nodes, which take turns at the channel.
func (s *signOn) reloadUntil(what string, holds func() bool) {
	s.t.Helper()
	eventually(s.t, what, func() bool {
		s.hangUp <- syscall.SIGHUP
		return holds()
	})
}

// get repeats a request while the issuer's keys or a leader are missing. On the
// admin port, it asks for a relay to the leader.
func (c caller) get(path string) (a answer) {
	c.t.Helper()
	eventually(c.t, "a verdict", func() bool {
		a = c.do("GET", path, "", api.RelayHeader, api.RelayLeader)
		return a.status != http.StatusServiceUnavailable
	})
	return a
}

func (n *node) adminPort() caller { return newCaller(n.t, "http://"+n.AdminAddr()) }

func (n *node) clientPortRejects(token string) bool {
	c, err := client.Dial(n.t.Context(), client.Options{Addrs: []string{n.ClientAddr()}, Token: token, DialTimeout: time.Minute})
	if err == nil {
		c.Close()
	}
	return errors.Is(err, client.ErrUnauthorized)
}

// Goal: both ports of the leader and of a follower accept a valid JWT, and no
// other. Neither it nor its delegate token opens the client port.
func TestJWTsInCluster(t *testing.T) {
	t.Parallel()
	s := newSignOn(t, user("anna", allRights...))
	nodes := startCluster(t, server.Options{Reload: s.hangUp}, map[string]string{"users_file": s.path})
	nodes[0].as("anna").makeQueue("q")
	leader, followers := byRole(t, nodes)
	ports := []caller{leader.caller, followers[0].caller, leader.adminPort(), followers[0].adminPort()}

	good := s.Sign("anna", nil)
	rule := authn.Rule{User: "anna", Issuer: s.URL, Audience: testissuer.Audience, Claims: map[string]string{"sub": "anna"}}
	delegate := authn.DelegateToken([]byte(clusterSecret), rule.ID())
	bad := map[string]string{
		"token expired":   s.Sign("anna", object{"exp": 1}),
		"not signed":      testissuer.Unsigned(good),
		"audience":        s.Sign("anna", object{"aud": "other"}),
		"issuer":          testissuer.Start(t).Sign("anna", nil),
		"matches no user": s.Sign("ben", nil),
	}
	var checks sync.WaitGroup
	for _, port := range ports {
		port.as(good).get("/v1/topics").ok()
		for words, token := range bad {
			checks.Go(func() { port.as(token).get("/v1/topics").refused(401, "AUTH_FAILED", words) })
		}
		checks.Go(func() { port.as(delegate).get("/v1/topics").refused(401, "AUTH_FAILED", "token") })
	}
	checks.Wait()
	ports[3].as(good).get("/v1/whoami").has("user", "anna", "subject", "anna")
	ports[2].as("anna").do("GET", "/v1/whoami", "", authn.SubjectHeader, "ben").has("user", "anna", "subject", "")
	if !leader.clientPortRejects(good) || !leader.clientPortRejects(delegate) {
		t.Error("the client port accepts more than static tokens")
	}
	leader.sqs("ListQueues", "", nil, "Authorization", "Bearer "+good).fault("InvalidClientTokenId", "JWTs")

	w := followers[0].as(good).newWriter()
	address := w.sign(good, "")
	next := testissuer.NewKey(s.URL, "next")
	s.Publish(next)
	w.token = next.Sign("anna", nil)
	// The third node comes first, because it may have become the leader.
	for _, port := range append([]caller{followers[1].caller}, ports...) {
		s.reloadUntil("the key is withdrawn", func() bool { return port.as(good).get("/v1/topics").status == 401 })
		port.as(w.token).get("/v1/topics").ok()
	}

	s.Close()
	w.write("a")
	followers[1].follow(address, "").want(`chunk "a"`)
	w.settle("ack", "")
	for _, port := range ports {
		port.as("anna").get("/v1/topics").ok()
	}
	bad["good"], bad["address"] = good, address
	for name, secret := range bad {
		if strings.Contains(leader.log.String()+followers[0].log.String()+followers[1].log.String(), secret[len(secret)-30:]) {
			t.Errorf("a log has the secret %q", name)
		}
	}
}

// Goal: when a JWT lapses, its open requests end, and its lease and signed URL
// remain. The URL ends with the user's permission. A withdrawn key stands in
// for the expiry, which takes the same path but would race with the test.
func TestJWTEndsOpenRequests(t *testing.T) {
	t.Parallel()
	s := newSignOn(t, user("anna", allRights...))
	n := startNode(t, server.Options{Reload: s.hangUp}, map[string]string{"users_file": s.path})
	old := n.as(s.Sign("anna", nil))
	old.get("/v1/topics").ok()
	w := old.newWriter()
	address := w.sign(old.token, "")
	stream, signed := old.follow(w.path, ""), n.follow(address, "")
	events := old.follow("/v1/topics/q/events", "")

	// This receive begins first and ends last, so the others do not time out.
	var open, static sync.WaitGroup
	static.Go(func() { n.as("anna").post("q/receive?wait=60s", "").has("items.#", "1") })
	old.awaitReceives("q", 1)
	open.Go(func() { old.post("q/receive?wait=60s", "").has("items.#", "0") })
	open.Go(func() {
		n.adminPort().as(old.token).get("/v1/queues/q/jobs/"+w.id+"?wait=60s").refused(401, "AUTH_FAILED", "current key")
	})
	old.awaitReceives("q", 2)
	next := testissuer.NewKey(s.URL, "next")
	s.Publish(next)
	s.reloadUntil("the key is withdrawn", func() bool { return old.get("/v1/topics").status == 401 })
	open.Wait()
	// Its code is BACKPRESSURE if the issuer responds slowly.
	if event := stream.next(); !strings.HasPrefix(event, "failure") {
		t.Error(event)
	}
	events.want("position", "closed")

	w.token = next.Sign("anna", nil)
	w.post("q/messages", "x")
	static.Wait()
	w.write("a")
	signed.want(`chunk "a"`)
	s.setUsers(user("anna", "create"))
	s.reloadUntil("the URL is revoked", func() bool { return n.get(address).status == 403 })
}

// Goal: a JWT's signed URL survives a restart. A backup and the text of the
// rule are not enough to create one that the original broker accepts.
func TestBackupCannotSignForJWTs(t *testing.T) {
	t.Parallel()
	operator := user("root")
	operator["operate"] = ">"
	s := newSignOn(t, user("anna", allRights...), operator)
	token, values := s.Sign("anna", nil), map[string]string{"users_file": s.path, "data_dir": t.TempDir()}
	n := startNode(t, server.Options{}, values)
	n.as(token).get("/v1/topics").ok()
	w := n.as(token).newWriter()
	address := w.sign(token, "")
	w.write("a")
	w.settle("ack", "")

	saved, restored := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "data")
	root, _ := admin.New(admin.Options{Addrs: []string{n.AdminAddr()}, Token: "root"})
	if _, err := backup.Take(t.Context(), root.Backup(), saved, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := backup.Restore(t.Context(), saved, restored, backup.RestoreOptions{SameCluster: true}); err != nil {
		t.Fatal(err)
	}
	n.stop()
	n = startNode(t, server.Options{}, values)
	n.as(token).get("/v1/topics").ok() // until it serves, any signed URL gets a 200 that says to retry
	n.get(address).ok()

	values["data_dir"] = restored
	other := startNode(t, server.Options{}, values).as(token)
	other.get("/v1/topics").ok()
	fromBackup := other.do("POST", w.path+"/url", "").ok().get("path")
	n.get(fromBackup).refused(403, "NOT_PERMITTED", "revoked")
}

// Goal: a static token expires on all ports, with its connections and signed
// URLs. The user's other token remains.
func TestStaticTokenExpires(t *testing.T) {
	t.Parallel()
	expiringAt := func(at time.Time) object {
		u := user("anna", allRights...)
		short := object{"digest": fmt.Sprintf("%x", sha256.Sum256([]byte("short"))), "expires": at.Format(time.RFC3339)}
		u["digests"], u["monitor"] = []any{u["digests"].([]string)[0], short}, true
		return u
	}
	tomorrow := time.Now().Add(24 * time.Hour)
	s := newSignOn(t, expiringAt(tomorrow))
	n := startNode(t, server.Options{Reload: s.hangUp}, map[string]string{"users_file": s.path})
	w := n.as("short").newWriter()
	address, stream := w.sign("short", ""), w.follow(w.path, "")
	eventually(t, "the metrics and the warning", func() bool {
		metrics := n.adminPort().as("short").get("/metrics").body
		return strings.Contains(metrics, fmt.Sprintf(`mortarmq_token_expiry_timestamp_seconds{user="anna"} %g`, float64(tomorrow.Unix()))) &&
			strings.Contains(metrics, fmt.Sprintf(`mortarmq_oidc_issuer_up{issuer=%q} 1`, s.URL)) && strings.Contains(n.log.String(), "rotate it")
	})

	s.setUsers(expiringAt(time.Now().Add(2 * time.Second)))
	s.hangUp <- syscall.SIGHUP
	stream.want("failure AUTH_FAILED", "closed")
	for _, port := range []caller{n.caller, n.adminPort()} {
		port.as("short").get("/v1/topics").has("reason", "token_expired").refused(401, "AUTH_FAILED", "token expired at")
	}
	n.get(address).refused(403, "NOT_PERMITTED", "revoked")
	eventually(t, "the client port rejects it", func() bool { return n.clientPortRejects("short") })
	w.token = "anna"
	w.settle("ack", "")
}
