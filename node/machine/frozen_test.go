package machine

// The files in testdata/logs are op logs of formats 2 to 11, frozen with what
// release 0.11.0 made of them. No leader writes a log of an old format, so
// they are what tests the old rules of Apply. Never rewrite one: a difference
// means that a stored log would be replayed into another state.
//
// A file has the logs that begin at one format. It is gzipped text, with these
// lines:
//
//	log NAME                  begins a log
//	limits JSON               the limits.State of its run
//	op ENTRY EPOCH TIME HEX   an encoded op, and the header of its entry
//	state DIGEST RESULTS      Machine.Digest, and the hash of all results
//
// Most logs have the ops that the simulator of 0.11.0 committed in a plan that
// was pinned to the format, and often upgraded to the next one or to 11. Their
// names give the plan's kind and seed, or its scenario. Random plans had their
// messages made small. Those named script_* were written by hand, for rules
// that no plan reached. Of about 1900 logs, the shortest beginnings were kept
// that take the older side of Apply's branches on the format version and, where
// one was found, end in another state if a branch takes its newer side. Only
// the branch for more than 131072 redriven workflows is not reached.

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: a log of each released format has the results and the states that it
// had when it was written, also if the machine restarts from checkpoints.
func TestFrozenLogs(t *testing.T) {
	for version := 2; version <= 11; version++ {
		logs := strings.Split("\n"+readGzip(t, fmt.Sprintf("testdata/logs/v%d.txt.gz", version)), "\nlog ")[1:]
		if len(logs) == 0 {
			t.Errorf("format %d has no logs", version)
		}
		for _, text := range logs {
			lines := strings.Split(strings.TrimSpace(text), "\n")
			t.Run(fmt.Sprintf("v%d/%s", version, lines[0]), func(t *testing.T) {
				r := frozenReplay{m: New(), results: sha256.New()}
				for i, line := range lines[1:] {
					if err := r.follow(line); err != nil {
						t.Fatalf("line %d of the log: %v", i+1, err)
					}
				}
			})
		}
	}
}

func readGzip(t *testing.T, path string) string {
	packed, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	r, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// frozenReplay takes a machine through the lines of a frozen log.
type frozenReplay struct {
	m       *Machine
	results hash.Hash
}

func (r *frozenReplay) follow(line string) error {
	switch kind, rest, _ := strings.Cut(line, " "); kind {
	case "limits":
		return json.Unmarshal([]byte(rest), &r.m.limits)
	case "op":
		return r.apply(rest)
	case "state":
		if got := r.state(); got != rest {
			return fmt.Errorf("the digest and the results are %s, and were %s", got, rest)
		}
		return r.restart()
	default:
		return fmt.Errorf("unknown kind of line %q", kind)
	}
}

func (r *frozenReplay) state() string {
	return fmt.Sprintf("%x %x", r.m.Digest(), r.results.Sum(nil)[:8])
}

// apply applies an op, and hashes the parts of its result that decide what the
// store writes. The texts of errors are free to change.
func (r *frozenReplay) apply(line string) error {
	var h op.Header
	if _, err := fmt.Sscan(line, &h.Number, &h.Epoch, &h.LogTime); err != nil {
		return err
	}
	encoded, err := hex.DecodeString(strings.Fields(line)[3])
	if err != nil {
		return err
	}
	var o op.Op
	if _, err := o.Decode(encoded); err != nil {
		return err
	}
	var res Result
	r.m.Apply(&h, &o, &res)

	fmt.Fprintf(r.results, "%d %t %d %d %d\n", res.Code, res.Deduplicated, res.Cut, res.Gap.First, res.Gap.Last)
	r.hashRecord(res.Append, nil)
	r.hashRecord(res.StepRecord, nil)
	for _, event := range r.m.View().History().Records() {
		r.hashRecord(event.Append, event.Value)
	}
	return nil
}

func (r *frozenReplay) hashRecord(a Append, value []byte) {
	if a.Present {
		fmt.Fprintf(r.results, "%t %d %d %d %d %d %d %d %d %d %d %x\n", a.First, a.Kind, a.Topic, a.Partition, a.Sequence,
			a.Timestamp, a.LeaderEpoch, a.ProducerID, a.ProducerSeq, a.Generation, a.Previous, value)
	}
}

// restart replaces the machine with one that has loaded its checkpoint.
func (r *frozenReplay) restart() error {
	old := r.m
	file := func(kind PieceKind) (b []byte) {
		for done := false; !done; {
			b, done = old.NextCheckpointPiece(kind, b, math.MaxInt)
		}
		return b
	}
	old.BeginCheckpoint()
	r.m = New()
	r.m.limits = old.limits
	err := errors.Join(r.m.LoadMetadata(old.EncodeMetadata(nil)), r.m.LoadLogPiece(file(PieceLog)), r.m.LoadCursorPiece(file(PieceCursor)), r.m.FinishLoad())
	if err != nil {
		return err
	}
	if r.m.Digest() != old.Digest() {
		return errors.New("a checkpoint has changed the state")
	}
	return r.m.Check()
}
