package checker

import "testing"

// Goal: Linearize places each operation of a sound history within its interval,
// and names the one that fits nowhere in another, with and without final logs.
func TestLinearize(t *testing.T) {
	publish := func(sequence uint64, call, ret Time) Publish {
		return Publish{Payload: sequence, Sequence: sequence, Outcome: OK, Call: call, Return: ret}
	}
	for _, logs := range [][]Log{nil, {{Records: []Record{{Payload: 1}, {Payload: 2}, {Payload: 3}}}}} {
		h := &History{Logs: logs, Publishes: []Publish{publish(1, 1, 2), publish(3, 3, 9), publish(2, 5, 6)}}
		o := Linearize(h)[0]
		if o.Placed != 3 || o.GaveUp || o.Cut || o.Inferred != (logs == nil) {
			t.Errorf("%+v", o)
		}
		for i, s := range o.Steps {
			if s.Sequence != i+1 || s.Point < s.Call || s.Point > s.Return {
				t.Errorf("step %d: %+v", i, s)
			}
		}
		h.Publishes[1].Return = 4 // before sequence 2 was published
		if o = Linearize(h)[0]; o.Placed != 1 || o.GaveUp || o.Steps[1].Sequence != 3 {
			t.Errorf("%+v", o)
		}
	}
	if o := Linearize(&History{Publishes: []Publish{publish(1<<60, 1, 2)}}); o != nil {
		t.Errorf("an absurd sequence makes a log: %+v", o)
	}
}
