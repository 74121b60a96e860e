package op

import (
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

// Goal: both topics of every pair name the same source and the same twin.
func TestTopicPairs(t *testing.T) {
	for pair := range wire.MaxTopicPairs {
		source := TopicID(2*pair + 1)
		twin := source + 1
		for _, id := range []TopicID{source, twin} {
			if id.Source() != source || id.Twin() != twin || id.IsTwin() != (id == twin) {
				t.Fatalf("topic %d: source %d, twin %d, IsTwin %v", id, id.Source(), id.Twin(), id.IsTwin())
			}
		}
	}
}
