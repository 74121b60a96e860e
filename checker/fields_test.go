package checker

import (
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

// Goal: each detail of a history is judged by its property, and by no other.
func TestDetails(t *testing.T) {
	for _, f := range []plantedFault{
		{"valid", func(*History) {}, nil},
		{"epoch", func(h *History) { h.Publishes[1].LeaderEpoch++ }, []string{PropertyEpoch}},
		{"producer of a MSG", func(h *History) { h.Deliveries[1].ProducerSeq++ }, []string{PropertyFields}},
		{"flags", func(h *History) { h.Deliveries[1].Flags = wire.FlagMsgRedelivered }, []string{PropertyFields}},
		{"producer of a record", func(h *History) { h.Deliveries[2].ProducerID++; h.Logs[0].Records[2].ProducerID++ }, []string{PropertyAsPublished}},
		{"key", func(h *History) {
			h.Publishes[0].Key = "k"
			h.Publishes = append(h.Publishes, h.Publishes[0])
			h.Publishes[3].Partition.Partition++
		}, []string{PropertyKey}},
		{"latest beside a publish", func(h *History) { h.Subscribes = []Subscribe{{"g", true, 19, 44}} }, nil},
		{"latest behind a publish", func(h *History) { h.Subscribes = []Subscribe{{"g", true, 21, 44}} }, []string{PropertyStart}},
		{"an earlier SUB has no answer", func(h *History) { h.Subscribes = []Subscribe{{"g", true, 5, Forever}, {"g", true, 21, 44}} }, nil},
		{"a later SUB explains nothing", func(h *History) { h.Subscribes = []Subscribe{{"g", true, 21, 22}, {"g", false, 23, 44}} }, []string{PropertyStart}},
	} {
		t.Run(f.name, func(t *testing.T) {
			h := validHistory()
			h.Detailed = true
			for i, p := range h.Publishes {
				h.Deliveries[i].ProducerID, h.Deliveries[i].ProducerSeq = p.ProducerID, p.ProducerSeq
			}
			f.plant(h)
			expect(t, h, f.want...)
		})
	}
}
