package session

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: messages spread over the table, whether they differ in partition or in
// sequence. Random homes would be distinct for 79 % of them.
func TestHomesSpread(t *testing.T) {
	for _, messages := range []int{1 << 9, 1 << 16} {
		for partitions := 1; partitions <= messages; partitions *= 2 {
			h, distinct := make(hashSlots, 2*messages), 0
			for i := range messages {
				if at := h.home(uint32(i%partitions), op.Sequence(1+i/partitions)); h[at] == 0 {
					h[at] = 1
					distinct++
				}
			}
			if distinct < messages*7/10 {
				t.Errorf("%d messages in %d partitions have %d homes", messages, partitions, distinct)
			}
		}
	}
}
