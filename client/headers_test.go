package client

import (
	"testing"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"
)

// Goal: a propagator sees every header of a name that repeats.
func TestRepeatedBaggage(t *testing.T) {
	h := Headers{{"baggage", "a=1"}, {"other", "x=9"}, {"baggage", "b=2"}}
	b := baggage.FromContext(propagation.Baggage{}.Extract(t.Context(), &h))
	if b.Len() != 2 || b.Member("b").Value() != "2" {
		t.Fatal(b)
	}
}
