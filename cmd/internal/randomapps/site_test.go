//go:build linux

package randomapps

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testkit"
)

// patience only ends a test that hangs.
const patience = 2 * time.Minute

const token = "combined"

// process is a program that the test has started.
type process struct {
	*exec.Cmd
	ended     chan struct{}
	isStopped bool
}

func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// stop sends SIGTERM only once, because a second signal would cut a worker's
// stop short.
func (p *process) stop() {
	if !p.isStopped {
		p.Process.Signal(syscall.SIGTERM) // it may have ended
	}
	p.isStopped = true
}

func (p *process) kill() {
	p.Process.Kill()
	<-p.ended
}

// children returns the ids of its child processes.
func (p *process) children() (ids []int) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", p.Process.Pid))
	for _, file := range threads {
		text, _ := os.ReadFile(file) // the thread may have ended
		for word := range strings.FieldsSeq(string(text)) {
			var id int
			fmt.Sscan(word, &id)
			ids = append(ids, id)
		}
	}
	return ids
}

// A layout is the kind of site that a disturbance needs.
type layout int

const (
	oneNode layout = iota
	threeVoters
	withStandby
	onSmallVolume
)

type node struct {
	*process
	client, admin, http, peer string
	command                   []string
}

// site is a directory with brokers, and owns all processes of a round.
type site struct {
	*testing.T
	dir       string
	nodes     []*node
	processes []*process
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) write(name, text string) { s.check(os.WriteFile(s.path(name), []byte(text), 0o600)) }

func (s *site) until(what string, isDone func() bool) {
	s.Helper()
	for begin := time.Now(); !isDone(); time.Sleep(100 * time.Millisecond) {
		if time.Since(begin) > patience {
			s.Fatalf("this never happened: %s. The logs are in %s", what, s.dir)
		}
	}
}

// spawn starts a program, whose output goes to the end of the named log.
func (s *site) spawn(log string, env []string, command ...string) *process {
	output, err := os.OpenFile(s.path(log+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	s.check(err)
	defer output.Close()
	p := &process{Cmd: exec.Command(command[0], command[1:]...), ended: make(chan struct{})}
	p.Dir, p.Env, p.Stdout, p.Stderr = *programs, append(os.Environ(), env...), output, output
	p.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	s.check(p.Start())
	go func() {
		p.Wait()
		close(p.ended)
	}()
	s.processes = append(s.processes, p)
	return p
}

func (s *site) close() {
	for _, p := range slices.Backward(s.processes) {
		p.kill()
	}
	s.check(os.RemoveAll(s.path("data")))
}

// setQuota takes effect at the next start or SIGHUP.
func (s *site) setQuota(size string) {
	const user = `{"name": "app", "digests": "%x", "max_stored_bytes": %q, "publish": ">", "consume": ">", "create": ">", "operate": ">", "delete": ">"}`
	s.write("users.json", fmt.Sprintf(`{"users": [`+user+`]}`, sha256.Sum256([]byte(token)), size))
}

func (s *site) startBrokers(l layout) {
	s.setQuota("10GiB")
	s.write("secret", strings.Repeat(token, 8))
	s.check(os.Mkdir(s.path("data"), 0o700))
	var peers []string
	for range map[layout]int{oneNode: 1, threeVoters: 3, withStandby: 2, onSmallVolume: 1}[l] {
		n := &node{client: testkit.FreeAddr(s), admin: testkit.FreeAddr(s), http: testkit.FreeAddr(s), peer: testkit.FreeAddr(s)}
		s.nodes, peers = append(s.nodes, n), append(peers, n.peer+"/"+n.client)
	}
	for i, n := range s.nodes {
		n.command = []string{
			filepath.Join(os.Getenv("MORTARMQ_BIN"), "mortarmqd"), "--data-dir", s.path(fmt.Sprint("data/", i)), "--users-file", s.path("users.json"),
			"--listen-client", n.client, "--listen-admin", n.admin, "--listen-http", n.http, "--storage-reserve", "0%", "--disk-timeout-ms", "60s", "--history-ms", "1h",
		}
		member := []string{"--node-id", fmt.Sprint(i + 1), "--cluster-secret-file", s.path("secret"), "--listen-peer", n.peer}
		switch l {
		case threeVoters:
			n.command = slices.Concat(n.command, member, []string{"--peers", strings.Join(peers, ",")})
		case withStandby:
			alone := slices.Concat(n.command, member)
			n.command = slices.Concat(alone, []string{"--advertise", peers[i], "--join", s.nodes[1-i].peer})
			s.startWithStandby(i, alone)
			continue
		case onSmallVolume:
			n.command = append(onVolume(s.path("data")), n.command...)
		}
		s.start(i)
	}
	s.awaitReady(s.nodes...)
}

// startWithStandby follows docs/operate/standby.md for one of the two nodes.
func (s *site) startWithStandby(i int, alone []string) {
	if i == 1 {
		_, err := s.admin(0).AddNode(s.Context(), 2, admin.AddNodeOptions{})
		s.check(err)
		s.start(1)
		return
	}
	first := s.spawn("node0", nil, alone...)
	s.awaitReady(s.nodes[0])
	first.stop()
	<-first.ended
	s.start(0, "--accept-joins")
	s.awaitReady(s.nodes[0])
}

// onVolume returns the beginning of a command line whose program has a small
// file system of its own at a directory.
func onVolume(dir string) []string {
	return []string{"unshare", "--map-root-user", "--mount", "sh", "-c", `mount -t tmpfs -o size=224m tmpfs "$0" && exec "$@"`, dir}
}

func (s *site) start(i int, flags ...string) {
	s.nodes[i].process = s.spawn(fmt.Sprint("node", i), nil, slices.Concat(s.nodes[i].command, flags)...)
}

func (s *site) awaitReady(nodes ...*node) {
	for _, n := range nodes {
		s.until("a broker is ready", func() bool {
			response, err := http.Get("http://" + n.admin + "/readyz")
			return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
		})
	}
}

func (s *site) admin(i int) *admin.Client {
	c, err := admin.New(admin.Options{Addrs: []string{s.nodes[i].admin}, Token: token})
	s.check(err)
	return c
}

// leader returns the index of a node.
func (s *site) leader() (index int) {
	s.until("there is a leader", func() bool {
		nodes, err := s.admin(0).Nodes(s.Context())
		index = int(nodes.LeaderID) - 1
		return err == nil && index >= 0
	})
	return index
}
