package verify

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: a member's departure is printed with its cause, and its suspects as
// numbers.
func TestDumpLeave(t *testing.T) {
	o := op.Op{Kind: op.KindLeave, Group: 4, Member: 3, Cause: op.CauseSuspects}
	o.Name = op.AppendSuspect(o.Name, op.Suspect{Partition: 1, Sequence: 5, Delivery: 7})
	o.Name = op.AppendSuspect(o.Name, op.Suspect{Partition: 3, Sequence: 260, Delivery: 9})
	none := op.Op{Kind: op.KindLeave, Group: 4, Member: 3, Cause: op.CauseSuspects}
	old := op.Op{Kind: op.KindLeave, Group: 4, Member: 3, Cause: op.CauseVanished}
	for _, c := range []struct {
		o    op.Op
		want string
	}{
		{o, "leave group=4 member=3 partition=0 cause=suspects suspects=1/5/7,3/260/9"},
		{none, "leave group=4 member=3 partition=0 cause=suspects"},
		{old, "leave group=4 member=3 partition=0 cause=vanished"},
	} {
		var d dumper
		if got := d.op(&c.o); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}
