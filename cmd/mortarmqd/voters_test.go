//go:build linux || darwin

package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

var (
	votersTours  = flag.Int("voters.tours", 1, "how often TestVotersTour grows, moves and shrinks its cluster")
	votersFaults = flag.Int("voters.faults", 3, "how many changes TestVotersFaults disturbs at least")
	votersSeed   = flag.Uint64("voters.seed", 1, "the victims of these faults, and their moments")
)

// Goal: under load a new node replaces the leader, and then becomes the only
// voter. It has each message once.
func TestVotersMove(t *testing.T) {
	t.Parallel()
	s := newTwoSites(t, 3, nil)
	s.startVoters()
	stop := s.publishPaced()
	s.start(standbyID, s.member(standbyID))
	leader := s.leader()
	for _, voters := range [][]int{{leader%3 + 1, (leader+1)%3 + 1, standbyID}, {standbyID}} {
		var ids []uint16
		for _, id := range voters {
			ids = append(ids, uint16(id))
		}
		_, err := s.admin(s.voters...).SetVoters(t.Context(), ids, admin.SetVotersOptions{})
		s.check(err)
		s.voters = voters
		s.checkVoters()
	}
	published := len(stop())
	for id := 1; id <= 3; id++ {
		s.nodes[id].kill()
	}
	s.checkNumbers(published)
}

// checkNumbers wants the leader to have the numbers below count, each once.
func (s *twoSites) checkNumbers(count int) {
	s.Helper()
	var want []string
	for n := range count {
		want = append(want, fmt.Sprint(n))
	}
	got := s.nodes[s.leader()].contents("t")
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		s.Errorf("the %d messages are not the %d that were acknowledged", len(got), count)
	}
}

// tourStop is a change of the voters: the oldest leave, and new machines come.
type tourStop struct {
	name        string
	leave, come int
}

var tour = []tourStop{
	{"1 to 3", 0, 2}, {"3 to 5", 0, 2}, {"move three", 3, 3}, {"move two", 2, 2}, {"5 to 3", 2, 0}, {"3 to 1", 2, 0},
}

// target starts the new machines of a change, and returns its voters.
func (f *fleet) target(stop tourStop) []int {
	return slices.Concat(f.voters[stop.leave:], f.startSpares(stop.come))
}

// Goal: one node becomes three and five, moves to five new machines, and
// becomes three and one. No client sees an error, nothing is lost, no saved
// step runs again, and the backups continue.
func TestVotersTour(t *testing.T) {
	testtime.Slow(t, "it builds programs, and starts ten nodes")
	t.Parallel()
	f := newFleet(t, buildProgram(t, "../mortarmq"))
	f.bootAlone(1)
	load := f.startSleepers(100 * time.Millisecond)
	t.Log("the longest gaps in the publishes of messages, and of each language's workflows")
	t.Log("the restart:", load.gapsDuring(f.prepare))
	for _, stop := range slices.Repeat(tour, *votersTours) {
		var took time.Duration
		gaps := load.gapsDuring(func() {
			if len(f.voters) == 5 && stop.come == 3 {
				f.refusesVoters(f.spare, "rounds")
			}
			began := time.Now()
			f.setVoters(f.target(stop)...)
			took = time.Since(began)
			f.retire()
		})
		t.Logf("%s in %.1f s: %v", stop.name, took.Seconds(), gaps)
	}
	load.finish()
}

// Goal: the same holds if a kill, a power cut or a partition comes during each
// change. The command ends when it is run once more.
func TestVotersFaults(t *testing.T) {
	testtime.Slow(t, "it builds programs, and waits for elections")
	t.Parallel()
	f := newFleet(t, buildProgram(t, "../mortarmq"))
	f.bootAlone(1)
	f.isVolatile = true
	f.prepare()
	load := f.startSleepers(400 * time.Millisecond)
	rng := rand.New(rand.NewPCG(*votersSeed, 0))
	faults := 0
	for lap := 0; faults < *votersFaults; lap++ {
		for i, stop := range tour {
			gaps := load.gapsDuring(func() {
				target := f.target(stop)
				if f.disturb(stop, target, fleetFaults[(lap+i)%len(fleetFaults)], rng) {
					faults++
				}
				f.setVoters(target...)
				f.retire()
			})
			t.Logf("%d faults; gaps %v", faults, gaps)
		}
	}
	load.finish()
	if f.files.logged("loses synced data")+f.files.logged("broke the protocol") > 0 {
		t.Error("an honest node was accused")
	}
}

type fleetFault struct {
	name      string
	inject    func(f *fleet, ids ...int)
	endsNodes bool
}

var fleetFaults = []fleetFault{{"kill", (*fleet).kill, true}, {"power cut", (*fleet).cutPower, true}, {"partition", (*fleet).partition, false}}

// disturb begins a change, injects a fault and heals it. It reports whether the
// command still ran when the fault came.
func (f *fleet) disturb(stop tourStop, target []int, fault fleetFault, rng *rand.Rand) bool {
	// A newcomer takes three revisions: it is invited, added and promoted. Most
	// faults come when all are added.
	revisions := 2*stop.come + rng.IntN(stop.come+stop.leave)
	if rng.IntN(5) == 0 {
		revisions = rng.IntN(revisions + 1)
	}
	revisions = max(revisions, 1)
	watcher := f.admin(f.leader())
	nodes := f.leaderView()
	goal := int(nodes.Revision) + revisions
	command := f.startVotersSet(target)
	for began := time.Now(); int(nodes.Revision) < goal && !command.hasEnded() && time.Since(began) < time.Minute; {
		time.Sleep(time.Millisecond)
		if now, err := watcher.Nodes(f.Context()); err == nil && now.LeaderID != 0 {
			nodes = now
		}
	}

	leader := int(nodes.LeaderID)
	others := slices.DeleteFunc(f.members(), func(id int) bool { return id == leader })
	other := others[rng.IntN(len(others))]
	choices := [][]int{{leader}, {leader}, {other}, {leader, other}}
	if fault.endsNodes {
		choices = append(choices, f.members())
	}
	victims := choices[rng.IntN(len(choices))]
	fault.inject(f, victims...)
	isInTime := !command.hasEnded()
	if rng.IntN(2) == 0 {
		command.kill()
	}
	f.Logf("%s, %v to %v: %s of %v after %d revisions, with leader %d", stop.name, f.voters, target, fault.name, victims, revisions, leader)

	time.Sleep(time.Duration(500+rng.IntN(2500)) * time.Millisecond)
	if command.hasEnded() && command.cmd.ProcessState.ExitCode() > 0 {
		f.Log(command.wait())
	}
	command.kill()
	if fault.endsNodes {
		f.reboot(victims...)
	}
	f.reconnect()
	return isInTime
}

// Goal: five voters serve while any two are dead. Two that lose their disks at
// once recover, and then make a majority with one other.
func TestFiveVoters(t *testing.T) {
	testtime.Slow(t, "it waits for a dozen elections")
	t.Parallel()
	f := newFleet(t, buildProgram(t, "../mortarmq"))
	f.growTo(5)
	p, count := f.producer(f.clientAddrs()...), 0
	publish := func() {
		for range 20 {
			_, err := p.Publish(t.Context(), client.Message{Value: fmt.Append(nil, count)})
			f.check(err)
			count++
		}
		f.checkNumbers(count)
	}
	for a := 1; a <= 5; a++ {
		for b := a + 1; b <= 5; b++ {
			f.lead(a)
			f.kill(a, b)
			publish()
			f.reboot(a, b)
		}
	}

	f.lead(1)
	f.wipe(1, 2)
	publish()
	f.reboot(1, 2)
	for _, id := range []int{1, 2} {
		f.lead(id)
		publish()
	}
	f.kill(3, 4)
	publish()

	// The two stay dead, and new machines take their places.
	f.setVoters(append(f.startSpares(2), 1, 2, 5)...)
	f.kill(1, 2)
	publish()
}

// lead waits until all voters are ready, and makes one the leader.
func (s *twoSites) lead(id int) {
	s.Helper()
	for _, voter := range s.voters {
		s.awaitReady(voter)
	}
	s.files.until(fmt.Sprintf("node %d leads a healthy cluster", id), func() bool {
		_, err := s.admin(s.voters...).TransferLeader(s.Context(), uint16(id))
		return err == nil && s.reason(id) == ""
	})
}
