package report

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func failover() *Report {
	return must(OfPlan(must(plan.Parse(string(must(os.ReadFile("testdata/failover.txt"))))), 0))
}

func html(t *testing.T, r *Report) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "report.html")
	if err := r.WriteFile(path); err != nil {
		t.Fatal(err)
	}
	return string(must(os.ReadFile(path)))
}

// Goal: watching changes no run (OfPlan compares), and a history that the
// checker accepts has a whole linearization.
func TestRandomPlans(t *testing.T) {
	testtime.Slow(t, "it draws two whole runs")
	for _, p := range []*plan.Plan{plan.Draw(1), plan.DrawCluster(3)} {
		r := must(OfPlan(p, 0))
		for _, o := range r.orders {
			if o.Placed < o.Total && !o.GaveUp && !o.Inferred {
				t.Errorf("%s, %v: %d of %d are placed", r.Title, o.Partition, o.Placed, o.Total)
			}
		}
	}
}

// Goal: each kind of event reaches the report, and a plan has one file.
func TestKinds(t *testing.T) {
	r := failover()
	for kind, text := range everyKind {
		if !slices.ContainsFunc(r.kinds[kind].Events, func(e *Event) bool { return strings.Contains(e.Text, text) }) {
			t.Errorf("no event of kind %s has %q", kind, text)
		}
	}
	if len(r.kinds) != len(everyKind) {
		t.Errorf("%d kinds, and the test of the size knows %d", len(r.kinds), len(everyKind))
	}
	if html(t, r) != html(t, failover()) {
		t.Error("two reports of a plan differ")
	}
}

// everyKind has a text of each kind in the report of the failover.
var everyKind = map[Kind]string{
	Fault: "cannot reach node", Load: "publish client=0", Role: "leader, epoch", Log: "is down: power_loss", Operation: "sequence 20",
	peer: "granted", frame: "MSG {1 0}, sequence 1,", idle: "append", connection: "open from client0",
	entry: "entry 2 is durable", diskEffect: "sync journal/", journalState: ":w", filesState: "not synced: journal/",
}

// Goal: a message leaves and arrives with its last byte, wherever it is cut.
func TestStream(t *testing.T) {
	s := &stream{r: New(0), from: "client0", to: "node"}
	two := slices.Repeat([]byte{0, 0, 0, 2, byte(wire.OpPub), 0}, 2)
	s.Sent(1, two[:3])
	s.Sent(2, two[3:])
	s.Arrived(3, 5)
	s.Arrived(4, 6)
	e := s.r.kinds[frame].Events
	if len(e) != 2 || e[0].At != 2 || e[0].End != 4 || e[1].End != checker.Forever || !strings.HasPrefix(e[0].Text, "PUB malformed") {
		t.Errorf("%d messages, the first is %+v", len(e), e[0])
	}
}

// Goal: with too much of everything the file keeps its limit, has all events
// around the focus, and says which those are.
func TestSize(t *testing.T) {
	const count, focus = 1500, 1000
	long := strings.Repeat("<", 2*planBytesMax)
	r := New(focus, slices.Repeat([]checker.Finding{{What: long}}, count)...)
	r.Title, r.Command, r.Plan = long, long, long
	for at := range checker.Time(count) {
		for kind := range everyKind {
			r.Add(kind, fmt.Sprint("client", at), at, 0, long)
			if r.kinds[kind].bytes > 2*kindBytesMax {
				t.Fatal("memory grows with the run")
			}
		}
	}
	steps := slices.Repeat([]checker.Step{{What: "a record without a publish", Sequence: 1e9, Call: 1e15, Return: checker.Forever, Point: 1e15}}, count)
	r.orders = slices.Repeat([]order{r.cutOrder(checker.Order{Steps: steps})}, count)
	if size := len(html(t, r)); size > BytesMax || len(r.lanes) > lanesMax {
		t.Errorf("%d bytes, %d lanes", size, len(r.lanes))
	}
	if x := r.kinds[Log]; x.From > focus-200 || x.To <= focus || len(x.Events) != int(x.To-x.From-1) || x.Dropped+len(x.Events) != count {
		t.Errorf("%d events between %d and %d, and %d dropped", len(x.Events), x.From, x.To, x.Dropped)
	}
}
