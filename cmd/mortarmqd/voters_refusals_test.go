//go:build linux || darwin

package main

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: voters set takes no unsafe step, says why, and goes on after the
// remedy. TestMembershipRefusals has the refusals that all changes share.
func TestVotersRefusals(t *testing.T) {
	testtime.Slow(t, "it starts several clusters")
	t.Parallel()
	tool := buildProgram(t, "../mortarmq")
	for name, test := range map[string]func(*fleet){
		"Targets": refusedTargets, "Unfit": refusedUnfit, "Damaged": refusedDamaged,
		"Configuration": refusedConfiguration, "FullDisks": refusedFullDisks, "Majority": refusedMajority,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newFleet(t, tool))
		})
	}
}

// refusesVoters wants the command to fail, and to change no voter.
func (f *fleet) refusesVoters(ids []int, text string) {
	f.Helper()
	f.refuses(f.outcome(f.startVotersSet(ids)), text)
	f.checkVoters()
}

// postponesVoters wants the command to wait for a reason, and interrupts it.
func (f *fleet) postponesVoters(ids []int, text string) {
	f.Helper()
	command := f.startVotersSet(ids)
	f.await(command, text, func(string) bool { return strings.Contains(command.stderr.String(), text) })
	f.check(command.cmd.Process.Signal(os.Interrupt))
	f.refuses(f.outcome(command), "again")
	f.checkVoters()
}

// addSpare starts a node, and waits until it is a standby.
func (f *fleet) addSpare(flags ...string) {
	id := f.startSpares(1, flags...)[0]
	f.check(f.invite(uint16(id)))
	f.awaitReady(id)
}

func refusedTargets(f *fleet) {
	f.bootAlone(1)
	f.refusesVoters([]int{1, 2, 3}, "--accept-joins")
	f.prepare()
	for _, ids := range [][]int{{1, 2}, {1, 2, 3, 4}, {1, 2, 3, 4, 5, 6, 7}} {
		f.refusesVoters(ids, "one, three or five")
	}
	f.refusesVoters([]int{1, 2, 2}, "twice")

	// Another operator undoes the first promotion.
	f.startSpares(2)
	_, err := f.admin(1).SetVoters(f.Context(), []uint16{1, 2, 3}, admin.SetVotersOptions{Progress: func(text string) {
		if text == "voters: 1,2" {
			f.setVoters(1)
		}
	}})
	f.refuses(err, "another operator")
	f.checkVoters()
}

func refusedUnfit(f *fleet) {
	target, slow := []int{1, 2, 3}, &f.machines[3].pause
	f.growTo(1)
	f.fill(16, f.clientAddrs()...)
	f.addSpare()
	f.postponesVoters(target, "waiting: node 3")

	slow.Store(int64(100 * time.Millisecond))
	f.startSpares(1)
	f.postponesVoters(target, "node 3 is a learner")
	slow.Store(0)
	f.awaitReady(3)

	slow.Store(int64(1500 * time.Millisecond))
	f.postponesVoters(target, "node 3 lags")
	slow.Store(0)

	f.kill(3)
	f.postponesVoters(target, "start it")
	f.cutLink(2, 3)
	f.reboot(3)
	f.postponesVoters(target, "has no link to node")
	f.reconnect()
	f.setVoters(target...)
}

// refusedDamaged damages both copies of a record, so that no repair ends it.
func refusedDamaged(f *fleet) {
	value := []byte("a record that rots")
	f.growTo(1)
	f.addSpare()
	_, err := f.producer(f.clientAddrs()...).Publish(f.Context(), client.Message{Value: bytes.Repeat(value, 20_000)}) // too large for a checkpoint
	f.check(err)
	// A backup makes the leader take a checkpoint. Without one, the next start
	// would write the record again from the journal.
	for _, id := range []int{2, 1} {
		f.setVoters(id)
		f.mortarmq("backup", f.TempDir(), "--admin", f.nodes[id].admin)
	}
	for _, id := range []int{2, 1} {
		f.nodes[id].term()
		f.check(filepath.WalkDir(f.nodes[id].dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".mqs" {
				return err
			}
			return os.WriteFile(path, bytes.ReplaceAll(must(os.ReadFile(path)), value, bytes.ToUpper(value)), 0)
		}))
	}
	f.reboot(1, 2)
	f.awaitLogged(2, "damage")
	f.postponesVoters([]int{2}, "damaged")
}

func refusedConfiguration(f *fleet) {
	users := fmt.Appendf(nil, `{"users": [{"name": "anna", "digests": ["%x"], "publish": [">"]}]}`, sha256.Sum256([]byte("token")))
	f.growTo(1)
	f.startSpares(1, "--history-ms", "1d")
	f.startSpares(1, "--users-file", f.files.write("users.json", users))
	f.refusesVoters([]int{2}, "history_ms")
	f.refusesVoters([]int{3}, "users_file")
	f.kill(3)
	f.check(f.outcome(f.startVotersSet([]int{2}, "--force")))
	f.voters = []int{2}
	f.checkVoters()
}

// refusedFullDisks promotes no full node, but moves away from full ones.
func refusedFullDisks(f *fleet) {
	full := []string{"--storage-reserve", "1000000GiB"}
	f.growTo(3)
	filled := f.fill(1, f.clientAddrs()...)
	f.addSpare()
	for id := 1; id <= 4; id++ {
		f.nodes[id].term()
		f.machines[id].args = append(f.machines[id].args, full...)
		f.reboot(id)
		f.awaitReady(id)
	}
	f.postponesVoters([]int{1, 2, 4}, "more disk space")
	f.setVoters(f.startSpares(3)...)
	f.retire()
	filled += f.fill(1, f.clientAddrs()...)
	if got := len(f.nodes[f.leader()].contents("t")); got != filled {
		f.Errorf("the new voters have %d of %d messages", got, filled)
	}
}

func refusedMajority(f *fleet) {
	f.growTo(5)
	f.kill(4, 5)
	f.postponesVoters([]int{1, 4, 5}, "no majority")
	f.postponesVoters([]int{5}, "no majority")
	f.refuses(f.remove(5), "voters set")
	f.setVoters(1, 2, 3)
	f.check(f.remove(5))

	f.kill(2, 3)
	f.awaitReason(1, "majority")
	command := f.startVotersSet([]int{1})
	f.await(command, "the remedy", func(string) bool { return strings.Contains(command.stderr.String(), "RB-1") })
	f.reboot(2)
	f.check(f.outcome(command))
}
