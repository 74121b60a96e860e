//go:build linux || darwin

package compat

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/node/format"
)

// broker is the process of one node.
type broker struct {
	t             *testing.T
	cmd           *exec.Cmd
	ended         chan struct{}
	log           string // its path
	client, admin string
	http          string // empty unless a flag opens that port
}

// start starts a broker on dir, and waits until it listens.
func (p programs) start(t *testing.T, dir string, args ...string) *broker {
	t.Helper()
	return p.startWith(t, nil, dir, args...)
}

// startWith is start with more variables.
func (p programs) startWith(t *testing.T, env []string, dir string, args ...string) *broker {
	t.Helper()
	b := &broker{t: t, ended: make(chan struct{}), log: filepath.Join(t.TempDir(), "log")}
	log, err := os.Create(b.log)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	b.cmd = exec.Command(filepath.Join(string(p), "mortarmqd"), append([]string{
		"--data-dir", dir, "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0", "--log-format", "json",
		"--metadata-snapshot-records", "16", "--segment-max-bytes", "1MiB", "--storage-reserve", "0%",
	}, args...)...)
	// Other tests use the disk too, and an idle release stays slow once it was.
	// One without that key ignores the variable.
	b.cmd.Env = append(append(os.Environ(), "MORTARMQD_DISK_TIMEOUT_MS=60000"), env...)
	b.cmd.Stderr = log
	if err := b.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = b.cmd.Wait() // stop reads the exit code
		close(b.ended)
	}()
	t.Cleanup(func() {
		if b.kill(); t.Failed() {
			lines := readLines(t, b.log)
			t.Logf("the log of %s ends:\n%s", b.cmd.Path, strings.Join(lines[max(0, len(lines)-10):], "\n"))
		}
	})

	b.await("its ports", func() bool {
		for line := range strings.Lines(string(read(t, b.log))) {
			var l struct{ Msg, Client, Admin, HTTP string }
			if json.Unmarshal([]byte(line), &l) == nil && l.Msg == "listening" {
				b.client, b.admin, b.http = l.Client, l.Admin, l.HTTP
			}
		}
		return b.admin != ""
	})
	return b
}

// await waits until done reports true, while the broker runs.
func (b *broker) await(what string, done func() bool) {
	b.t.Helper()
	eventually(b.t, what, func() bool {
		select {
		case <-b.ended:
			b.t.Fatalf("%s ended before %s", b.cmd.Path, what)
		default:
		}
		return done()
	})
}

// ready waits until the broker serves, or follows a leader.
func (b *broker) ready() *broker {
	b.t.Helper()
	b.await("it was ready", func() bool {
		status, _ := b.ask("GET /readyz")
		return status == http.StatusOK
	})
	return b
}

// ask sends a request such as "GET /stats" to the admin port. The status is 0
// if there is no answer.
func (b *broker) ask(request string) (status int, body string) { return b.askAt(b.admin, request) }

// askAt is ask for any port. A body may follow the request's path.
func (b *broker) askAt(addr, request string) (status int, body string) {
	method, rest, _ := strings.Cut(request, " ")
	path, sent, _ := strings.Cut(rest, " ")
	req, err := http.NewRequestWithContext(b.t.Context(), method, "http://"+addr+path, strings.NewReader(sent))
	if err != nil {
		b.t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, ""
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, ""
	}
	return resp.StatusCode, string(text)
}

func (b *broker) kill() {
	_ = b.cmd.Process.Kill() // it may have ended
	<-b.ended
}

// stop ends the broker in good order.
func (b *broker) stop() {
	b.t.Helper()
	if err := b.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		b.t.Fatal(err)
	}
	if <-b.ended; !b.cmd.ProcessState.Success() {
		b.t.Fatalf("%s after SIGTERM: %v", b.cmd.Path, b.cmd.ProcessState)
	}
}

// cluster is three nodes, each of which may run other programs.
type cluster struct {
	t       *testing.T
	dir     string
	peers   [3]string
	clients [3]string
	nodes   [3]*broker
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, dir: t.TempDir()}
	var peers []string
	for i := range c.nodes {
		c.peers[i], c.clients[i] = testkit.FreeAddr(t), testkit.FreeAddr(t)
		peers = append(peers, fmt.Sprintf(`{"id": %d, "addr": %q, "client_addr": %q}`, i+1, c.peers[i], c.clients[i]))
	}
	secret := filepath.Join(c.dir, "secret")
	if err := os.WriteFile(secret, []byte(fmt.Sprint("the secret of ", c.dir)), 0o600); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(c.dir, "config.json"), fmt.Appendf(nil, `{"cluster_secret_file": %q, "peers": [%s]}`, secret, strings.Join(peers, ", ")))
	return c
}

func (c *cluster) dataDir(i int) string { return filepath.Join(c.dir, fmt.Sprint("node", i+1)) }

// flags returns what makes a broker the node at i.
func (c *cluster) flags(i int) []string {
	return []string{
		"--config", filepath.Join(c.dir, "config.json"), "--node-id", fmt.Sprint(i + 1),
		"--listen-peer", c.peers[i], "--listen-client", c.clients[i],
	}
}

func (c *cluster) start(i int, p programs, args ...string) {
	c.t.Helper()
	c.nodes[i] = p.start(c.t, c.dataDir(i), append(args, c.flags(i)...)...)
}

// lead waits until all nodes keep up, and the one at i leads.
func (c *cluster) lead(i int) *broker {
	c.t.Helper()
	leader := c.nodes[i]
	leader.await("it led a healthy cluster", func() bool {
		for _, n := range c.nodes {
			n.ready().ask(fmt.Sprint("POST /v1/leader/transfer?to=", i+1)) // only the leader takes it
		}
		status, _ := leader.ask("GET /v1/topics")
		_, health := leader.ask("GET /healthz")
		return status == http.StatusOK && strings.Contains(health, "healthy")
	})
	return leader
}

// awaitNewestLog waits until the cluster has raised its format.
func (p programs) awaitNewestLog(nodes ...*broker) {
	t := nodes[0].t
	eventually(t, "a log of the newest version", func() bool {
		backup := t.TempDir() // it has the version of the log
		p.run(t, p.against(nodes...).env, "", "mortarmq backup "+backup)
		return strings.Contains(p.run(t, nil, "", "mortarmq verify "+backup).said, fmt.Sprint("format version ", format.Newest))
	})
}

// operator runs a command line against some nodes.
type operator struct {
	t        *testing.T
	programs programs
	clients  []string
	env      []string
}

func (p programs) against(nodes ...*broker) operator {
	var clients, admins []string
	for _, n := range nodes {
		clients, admins = append(clients, n.client), append(admins, n.admin)
	}
	return operator{nodes[0].t, p, clients, []string{"MORTARMQ_ADDR=" + strings.Join(clients, ","), "MORTARMQ_ADMIN=" + strings.Join(admins, ",")}}
}

// do runs a command that has to succeed, and returns its output.
func (o operator) do(input, format string, args ...any) string {
	o.t.Helper()
	line := "mortarmq " + fmt.Sprintf(format, args...)
	r := o.programs.run(o.t, o.env, input, line)
	if r.code != 0 {
		o.t.Fatalf("%s/%s: exit code %d\n%s", o.programs, line, r.code, r.said)
	}
	return r.out
}
