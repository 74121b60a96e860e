//go:build linux || darwin

package console_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/oauth2-proxy/mockoidc"

	"github.com/mortarmq/mortarmq/internal/authn/testissuer"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/wire/api"
)

// ssoBlock returns the first block of the manual's page that has a language.
// replacements are old and new texts by turns.
func ssoBlock(t *testing.T, language string, replacements ...string) string {
	_, rest, _ := strings.Cut(string(must(os.ReadFile("../../docs/operate/sso.md"))), "```"+language+"\n")
	block, _, _ := strings.Cut(rest, "```")
	for i := 0; i < len(replacements); i += 2 {
		if !strings.Contains(block, replacements[i]) {
			t.Fatalf("the manual no longer has %s", replacements[i])
		}
		block = strings.ReplaceAll(block, replacements[i], replacements[i+1])
	}
	return block
}

// startIssuer starts mockoidc. The files have its certificate and its key.
func startIssuer(t *testing.T) (issuer *mockoidc.MockOIDC, certFile, keyFile string) {
	donor, certFile := testissuer.ServeTLS(t, http.NotFoundHandler())
	config := &tls.Config{Certificates: donor.TLS.Certificates}
	key := must(x509.MarshalPKCS8PrivateKey(config.Certificates[0].PrivateKey))

	issuer = must(mockoidc.NewServer(nil))
	issuer.ClientID = "mortarmq-console"
	must(0, issuer.Start(must(tls.Listen("tcp", "127.0.0.1:0", config)), config))
	t.Cleanup(func() { _ = issuer.Server.Close() })
	return issuer, certFile, writeFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
}

// startProxy runs cmd until the test ends, and waits until it listens on addr.
func startProxy(t *testing.T, cmd *exec.Cmd, addr string) {
	var log testkit.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	must(0, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Log(log.String())
		}
	})
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(30 * time.Millisecond) {
		if conn, err := net.Dial("tcp", addr); err == nil {
			conn.Close()
			return
		}
	}
	t.Fatal("the proxy does not listen")
}

// Goal: with the manual's configuration, people sign in through oauth2-proxy,
// and get their own permissions or an explanation. One is in 200 groups.
func TestSingleSignOn(t *testing.T) {
	program := os.Getenv("MORTARMQ_OAUTH2_PROXY")
	if program == "" {
		t.Skip("it needs oauth2-proxy: run .ci/sso")
	}
	p, addr := newTab(t), testkit.FreeAddr(t)
	issuer, certFile, keyFile := startIssuer(t)
	users := ssoBlock(t, "json", "https://id.example.com", issuer.Issuer(), `{"url"`, `{"ca_file": "`+certFile+`", "url"`,
		`"users": [`, `"users": [{"name": "root", "digests": "`+digest("root")+`", "operate": ">", "publish": ">", "create": ">"},`)
	n := openNode(t, "", map[string]string{"users_file": writeFile(t, users), "http_allowed_origins": "https://" + addr}).dial("root")
	n.queue("mails", api.TopicSpec{})
	n.publish("mails", 3, order)
	must(0, n.client.Pause(t.Context(), "mails"))

	config := ssoBlock(t, "toml", `":443"`, `"`+addr+`"`, "127.0.0.1:7190", n.AdminAddr(), "https://id.example.com", issuer.Issuer(),
		"mq.example.com", addr, "/etc/oauth2-proxy/tls.crt", certFile, "/etc/oauth2-proxy/tls.key", keyFile)
	proxy := exec.Command(program, "--config", writeFile(t, config), "--provider-ca-file", certFile)
	proxy.Env = []string{"OAUTH2_PROXY_CLIENT_SECRET=" + issuer.ClientSecret, "OAUTH2_PROXY_COOKIE_SECRET=" + strings.Repeat("5e", 16)}
	startProxy(t, proxy, addr)

	p.call("Security.setIgnoreCertificateErrors", object{"ignore": true}, nil)
	groups := append(testissuer.Groups(198), "staff", "mq-operators")
	issuer.QueueUser(&mockoidc.MockUser{Subject: "anna", Email: "anna@example.com", EmailVerified: true, Groups: groups})
	p.visit("https://" + addr + "/ui/")
	p.see("operators")
	p.click("a", "mails")
	p.click("button", "Resume")
	p.see("Resumed.")
	if must(n.client.Queue(t.Context(), "mails")).Paused {
		t.Error("the queue is still paused")
	}
	p.pictureIfAsked("sso", 640)
	p.open("")

	signInAgain := func(name, group string) {
		issuer.QueueUser(&mockoidc.MockUser{Subject: name, Email: name + "@example.com", EmailVerified: true, Groups: []string{group}})
		p.call("Network.clearBrowserCookies", object{}, nil)
		p.see("Your session has ended.")
		p.click("button", "Try again")
	}
	signInAgain("ben", "staff")
	p.see("staff", "mails")
	if status := p.eval(`fetch("../v1/topics/mails/pause", {method: "POST"}).then((response) => response.status)`); status != "403" {
		t.Errorf("a monitor's change gets %s", status)
	}
	signInAgain("carl", "guests")
	p.see(`the JWT of "carl" matches no user`)
	p.pictureIfAsked("sso-rejected", 400)
}
