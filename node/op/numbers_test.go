package op

import (
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

// Goal: both topics of every pair name the same two ids.
func TestTopicPairs(t *testing.T) {
	for pair := range wire.MaxTopicPairs {
		source := TopicID(2*pair + 1)
		dlq := source + 1
		for _, id := range []TopicID{source, dlq} {
			if id.Source() != source || id.Twin() != dlq || id.IsTwin() != (id == dlq) {
				t.Fatalf("topic %d: source %d, dlq %d, IsTwin %v", id, id.Source(), id.Twin(), id.IsTwin())
			}
		}
	}
}
