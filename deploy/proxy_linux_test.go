package deploy

import "testing"

// Goal: behind a real nginx with the recipe of the manual, each person has the
// rights of their user, and neither a stranger nor a foreign page gets in.
func TestProxy(t *testing.T) {
	m := newMachine(t)
	m.unpack()
	m.run("mkdir nginx; cp deploy/proxy/nginx.conf nginx/proxy.conf; chmod 755 . .. ../..") // its workers are not root
	m.dir += "/nginx"
	m.write("told", m.run(m.manual("proxy.md", "Add the people", 1)), 0o600)
	m.run(`openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mq.example.com -keyout mortarmq/tls.key -out mortarmq/tls.crt`)
	m.write("nginx.conf", "daemon off; user www-data; events {} http { access_log off; include proxy.conf; }", 0o644)
	m.start("exec nginx -e stderr -c $PWD/nginx.conf")

	const curl = "curl -sS --fail-with-body --noproxy '*' --cacert mortarmq/tls.crt --resolve mq.example.com:443:127.0.0.1 https://mq.example.com"
	const anna, ben = ` -u anna:$(awk '/^anna/ {print $NF}' told)`, ` -u ben:$(awk '/^ben/ {print $NF}' told)`
	const broker = "exec mortarmqd --users-file mortarmq/users.json "
	kill := m.start(broker)
	m.await("(" + curl + "/ui/" + anna + " || true) | grep http_allowed_origins")
	kill()
	m.start(broker + "--http-allowed-origins https://mq.example.com 2> broker.txt")
	m.await("echo private | mortarmq pub shop/jobs --queue --token-file mortarmq/anna.token")

	m.prints(curl+"/ui/"+anna, "<html")
	m.prints(curl+"/v1/whoami"+ben, `"ben"`)
	m.refuses(curl+"/v1/whoami", "401")
	m.refuses(curl+"/v1/whoami -u anna:wrong", "401")
	m.refuses(curl+"/v1/whoami -H 'Host: other.example.com'"+anna, "unknown host")

	const pause = curl + "/v1/topics/shop%2Fjobs/pause -X POST"
	const ownPage = " -H 'Origin: https://mq.example.com' -H 'Sec-Fetch-Site: same-origin'"
	m.refuses(pause+ownPage+ben, "NOT_PERMITTED")
	m.refuses(pause+" -H 'Origin: https://other.example.com' -H 'Sec-Fetch-Site: same-site'"+anna, "another origin")
	m.run(pause + ownPage + anna)
	m.await("grep 'user=anna.*pause.*result=OK' broker.txt")
}
