//go:build linux || darwin

package gateway_test

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/node/access/authn/testissuer"
	"github.com/mortarmq/mortarmq/server"
	"github.com/mortarmq/mortarmq/wire/api"
)

// provider is a file in testdata/providers. Its claims have the form that the
// provider's documentation describes, and made-up values.
type provider struct {
	Issuer, Rule object // of the users file
	Claims       object // of a JWT that the rule admits
	Name         string // in the audit log
	Warning      string
	Variants     []struct {
		Changes object
		Error   string // "" if the JWT is still admitted
	}
}

func (p provider) sign(key testissuer.Key, changes object) string {
	claims := maps.Clone(p.Claims)
	maps.Copy(claims, changes)
	return key.Sign("", claims)
}

// as returns c with a token in the header that the provider uses.
func (p provider) as(c caller, token string) caller {
	c.tokenHeader, _ = p.Issuer["token_header"].(string)
	return c.as(token)
}

// Goal: each provider's JWT gets its user's permissions and is named in the
// audit log, on both ports and through a follower. No option admits a bad JWT.
func TestProviders(t *testing.T) {
	t.Parallel()
	mock, providers := testissuer.Start(t), map[string]provider{}
	issuers, users := []object{}, []object{user("root", allRights...)}
	paths, _ := filepath.Glob("testdata/providers/*.json")
	for _, path := range paths {
		var p provider
		data, _ := os.ReadFile(path)
		if err := json.Unmarshal(data, &p); err != nil {
			t.Fatal(path, err)
		}
		// With keys_url, the real provider is never contacted.
		p.Issuer["keys_url"], p.Issuer["ca_file"], p.Rule["issuer"] = mock.URL+"/keys", mock.CAFile, p.Issuer["url"]
		name := strings.TrimSuffix(filepath.Base(path), ".json")
		providers[name] = p
		issuers, users = append(issuers, p.Issuer), append(users, object{"name": name, "operate": "q", "oidc": p.Rule})
	}
	file := writeFile(t, toJSON(object{"issuers": issuers, "users": users}))
	nodes := startCluster(t, server.Options{}, map[string]string{"users_file": file, "http_allowed_origins": "*"})
	nodes[0].as("root").makeQueue("q")
	leader, followers := byRole(t, nodes)
	ports := []caller{leader.caller, followers[0].caller, leader.adminPort(), followers[0].adminPort()}

	for name, p := range providers {
		t.Log(name)
		p.checkTokens(mock.Key, ports)
		good := p.sign(mock.Key, nil)
		p.as(ports[3], good).get("/v1/whoami").has("user", name)
		p.as(ports[1], good).do("POST", "/v1/topics/q/messages", "x").refused(403, "NOT_PERMITTED", "")
		p.as(ports[1], good).post("q/resume", "")
		eventually(t, "the audit record", func() bool {
			logs := nodes[0].log.String() + nodes[1].log.String() + nodes[2].log.String()
			return strings.Contains(logs, "result=OK name="+p.Name+" issuer="+p.Issuer["url"].(string)) && strings.Contains(logs, p.Warning)
		})
	}

	// These are the headers of oauth2-proxy for a person in 200 groups.
	groups := testissuer.Groups(200)
	for _, port := range ports {
		port.as(providers["okta"].sign(mock.Key, object{"groups": groups})).do("GET", "/v1/topics", "", api.RelayHeader, api.RelayLeader,
			"Cookie", "session="+strings.Repeat("c", 43_000), "X-Forwarded-Groups", strings.Join(groups, ",")).ok()
	}

	// A token header takes no other credential, yields to a bearer token, and
	// is of no use to a foreign page.
	proxy := providers["cloudflare"]
	good := proxy.sign(mock.Key, nil)
	for _, port := range ports {
		proxy.as(port, "root").get("/v1/topics").refused(401, "AUTH_FAILED", "")
		proxy.as(port, providers["okta"].sign(mock.Key, nil)).get("/v1/topics").refused(401, "AUTH_FAILED", "another issuer")
		a := proxy.as(port, good).do("POST", "/v1/topics/q/pause", "",
			"Origin", "https://other.example.com", "Sec-Fetch-Site", "cross-site", api.RelayHeader, api.RelayLeader)
		a.has("name", "AUTH_FAILED")
	}
	proxy.as(ports[2], good).do("GET", "/v1/whoami", "", "Authorization", "Bearer root").has("user", "root")
	proxy.as(ports[2], good).do("GET", "/v1/whoami", "", "Authorization", "Bearer wrong").refused(401, "AUTH_FAILED", "")
	leader.sqs("ListQueues", "", nil, "Cf-Access-Jwt-Assertion", good).fault("InvalidClientTokenId", "")
}

// checkTokens tries the provider's variants, and the bad tokens of all issuers.
func (p provider) checkTokens(key testissuer.Key, ports []caller) {
	good, logout := p.sign(key, nil), key
	logout.Type = "logout+jwt"
	errorOf := map[string]string{
		good: "",
		p.sign(key, object{"wids": testissuer.Groups(300)}): "",
		testissuer.Unsigned(good):                           "not signed",
		p.sign(testissuer.NewKey("", "first"), nil):         "current key",
		p.sign(logout, nil):                                 "logout",
		p.sign(key, object{"exp": 1}):                       "expired",
		p.sign(key, object{"exp": nil}):                     "no expiry",
		p.sign(key, object{"aud": "other"}):                 "audience",
		p.sign(key, object{"iss": "other.invalid"}):         "not in the users file",
	}
	for _, v := range p.Variants {
		errorOf[p.sign(key, v.Changes)] = v.Error
	}
	var checks sync.WaitGroup // each rejection pauses
	for token, words := range errorOf {
		for _, port := range ports {
			checks.Go(func() {
				if a := p.as(port, token).get("/v1/topics"); words == "" {
					a.ok()
				} else {
					a.refused(401, "AUTH_FAILED", words)
				}
			})
		}
	}
	checks.Wait()
}
