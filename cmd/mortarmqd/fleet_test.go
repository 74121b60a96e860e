//go:build linux || darwin

package main

import (
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit"
)

// fleet is ten machines, whose nodes come and go. Clients know the addresses of
// all. Peers and clients reach them through proxies.
type fleet struct {
	*twoSites
	machines   [machinesMax + 1]fleetMachine // by id
	spare      []int                         // the ids that are no members
	isVolatile bool                          // nodes start on a volatileDisk
}

type fleetMachine struct {
	args                []string // of its last start
	adminAddr, httpAddr string
	peer, client, http  *proxy
	isCutFrom           [machinesMax + 1]atomic.Bool
	pause               atomic.Int64 // ns before each read of its peer port is passed on
}

// newFleet starts no node. tool is the path of mortarmq.
func newFleet(t *testing.T, tool string) *fleet {
	f := &fleet{twoSites: newTwoSites(t, 1, nil)}
	f.tool = tool
	for id := 1; id <= machinesMax; id++ {
		m := &f.machines[id]
		m.adminAddr, m.httpAddr = testkit.FreeAddr(t), testkit.FreeAddr(t)
		m.peer, m.client, m.http = newProxy(t, m.holdCutLink), newProxy(t, nil), newProxy(t, nil)
		f.spare = append(f.spare, id)
	}
	f.spare = f.spare[1:]
	t.Cleanup(f.reconnect)
	return f
}

// holdCutLink delays a connection to the peer port while the node that has
// dialed is cut off. The first packet has its id (peers.md, "The bytes").
func (m *fleetMachine) holdCutLink() (toBroker, toClient func([]byte)) {
	const senderOffset = 32
	var head []byte
	var sender atomic.Uint32
	hold := func([]byte) {
		time.Sleep(time.Duration(m.pause.Load()))
		for id := sender.Load(); id <= machinesMax && m.isCutFrom[id].Load(); {
			time.Sleep(10 * time.Millisecond)
		}
	}
	return func(b []byte) {
		if len(head) < senderOffset+2 {
			head = append(head, b...)
		}
		if len(head) >= senderOffset+2 {
			sender.Store(uint32(binary.BigEndian.Uint16(head[senderOffset:])))
		}
		hold(b)
	}, hold
}

func buildProgram(t *testing.T, pkg string) string {
	path := filepath.Join(t.TempDir(), filepath.Base(pkg))
	if out, err := exec.Command("go", "build", "-ldflags=-s", "-o", path, pkg).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return path
}

// boot starts a node with a new command line.
func (f *fleet) boot(id int, flags ...string) {
	m := &f.machines[id]
	m.args = append(f.alone(id, "--listen-admin", m.adminAddr, "--listen-http", m.httpAddr, "--log-format", "json"), flags...)
	f.reboot(id)
}

// reboot starts nodes as they ran last.
func (f *fleet) reboot(ids ...int) {
	for _, id := range ids {
		m := &f.machines[id]
		args := m.args
		if f.isVolatile {
			args = append([]string{onVolatileDisk}, args...)
		}
		p := startAs(f.T, exec.Command(os.Args[0], args...))
		f.nodes[id].process = p
		f.files.lives = append(f.files.lives, p)
		m.peer.target.Store(&p.peer)
		m.client.target.Store(&p.client)
		m.http.target.Store(&p.http)
	}
}

func (f *fleet) bootAlone(id int) {
	f.boot(id)
	f.awaitReady(id)
}

func (f *fleet) bootJoining(id int, others []int, flags ...string) {
	var join []string
	for _, other := range others {
		join = append(join, f.machines[other].peer.addr())
	}
	m := &f.machines[id]
	f.boot(id, append([]string{"--join", strings.Join(join, ","), "--advertise", m.peer.addr() + "/" + m.client.addr()}, flags...)...)
}

// prepare restarts the single node 1, so that others can join it.
func (f *fleet) prepare() {
	f.nodes[1].term()
	f.bootJoining(1, []int{2, 3}, "--accept-joins")
	m := &f.machines[1]
	m.args = m.args[:len(m.args)-1] // the flag is for one start
	f.awaitReady(1)
}

// startSpares starts empty nodes, which nobody has invited yet.
func (f *fleet) startSpares(count int, flags ...string) []int {
	ids := slices.Clone(f.spare[:count])
	f.spare = f.spare[count:]
	for _, id := range ids {
		f.bootJoining(id, f.voters, flags...)
	}
	return ids
}

// growTo starts a cluster that has grown from node 1.
func (f *fleet) growTo(voters int) {
	f.bootAlone(1)
	f.prepare()
	f.setVoters(append(f.startSpares(voters-1), 1)...)
}

func (f *fleet) startVotersSet(ids []int, flags ...string) *program {
	list := strings.ReplaceAll(strings.Trim(fmt.Sprint(ids), "[]"), " ", ",")
	return f.background(append([]string{f.tool, "voters", "set", list}, flags...)...)
}

func (f *fleet) setVoters(ids ...int) {
	f.Helper()
	f.check(f.outcome(f.startVotersSet(ids)))
	f.voters = slices.Clone(ids)
	f.checkVoters()
}

// outcome waits for the end of a command.
func (f *fleet) outcome(p *program) error {
	f.Helper()
	f.await(p, "its end", func(string) bool { return p.hasEnded() })
	return p.wait()
}

// retire removes all standbys, and makes their machines spare.
func (f *fleet) retire() {
	f.Helper()
	for _, id := range f.withRole("standby") {
		f.check(f.outcome(f.background(f.tool, "nodes", "remove", fmt.Sprint(id))))
		f.wipe(id)
		f.spare = append(f.spare, id)
	}
}

func (f *fleet) kill(ids ...int) {
	for _, id := range ids {
		f.nodes[id].kill()
	}
}

func (f *fleet) wipe(ids ...int) {
	f.kill(ids...)
	for _, id := range ids {
		f.check(os.RemoveAll(f.nodes[id].dir))
	}
}

// cutPower ends nodes with the loss of what they have not synced. Their peers
// and clients see no end of a connection until reconnect.
func (f *fleet) cutPower(ids ...int) {
	for _, id := range ids {
		f.check(f.nodes[id].cmd.Process.Signal(powerCutSignal))
		f.machines[id].client.cut.Store(true)
		f.machines[id].http.cut.Store(true)
	}
	f.partition(ids...)
	for _, id := range ids {
		f.check(<-f.nodes[id].ended)
	}
}

// partition cuts the links between some nodes and all others. Clients and
// operators still reach both sides.
func (f *fleet) partition(side ...int) {
	for _, id := range side {
		for other := 1; other <= machinesMax; other++ {
			if !slices.Contains(side, other) {
				f.cutLink(id, other)
			}
		}
	}
}

func (f *fleet) cutLink(a, b int) {
	f.machines[a].isCutFrom[b].Store(true)
	f.machines[b].isCutFrom[a].Store(true)
}

func (f *fleet) reconnect() {
	for id := 1; id <= machinesMax; id++ {
		m := &f.machines[id]
		m.client.cut.Store(false)
		m.http.cut.Store(false)
		for other := range m.isCutFrom {
			m.isCutFrom[other].Store(false)
		}
	}
}

// members returns the ids of the machines in use.
func (f *fleet) members() (ids []int) {
	for id := 1; id <= machinesMax; id++ {
		if !slices.Contains(f.spare, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// background starts a program that knows the addresses of all machines.
func (f *fleet) background(command ...string) *program {
	var addrs, admins, urls []string
	for id := 1; id <= machinesMax; id++ {
		m := &f.machines[id]
		addrs = append(addrs, m.client.addr())
		admins = append(admins, m.adminAddr)
		urls = append(urls, "http://"+m.http.addr())
	}
	p := &program{cmd: exec.Command(command[0], command[1:]...), ended: make(chan struct{})}
	p.cmd.Env = append(os.Environ(),
		"MORTARMQ_ADDR="+strings.Join(addrs, ","), "MORTARMQ_ADMIN="+strings.Join(admins, ","), "MORTARMQ_URL="+strings.Join(urls, ","))
	p.cmd.Stdout, p.cmd.Stderr = &p.stdout, &p.stderr
	f.check(tether(p.cmd))
	f.check(p.cmd.Start())
	go func() {
		p.cmd.Wait()
		close(p.ended)
	}()
	f.Cleanup(func() {
		wasRunning := !p.hasEnded()
		p.kill()
		if f.Failed() && wasRunning {
			f.Logf("%v:\n%s", command, p.stderr.String())
		}
	})
	return p
}

// await waits until a program has printed something, and fails if it ends
// without.
func (f *fleet) await(p *program, what string, isIn func(stdout string) bool) {
	f.Helper()
	f.files.until(fmt.Sprint(p.cmd.Args, ": ", what), func() bool {
		hasEnded := p.hasEnded()
		if isIn(p.stdout.String()) {
			return true
		}
		if hasEnded {
			f.Fatalf("a program has ended before %q: %v", what, p.wait())
		}
		return false
	})
}
