package joboption

import "github.com/mortarmq/mortarmq/wire"

// Price is a job's Cost and FreeWakes in one word, as ops have them. It is 0
// for a job with neither.
//
//	bits     option
//	1 to 31  cost, less 1
//	0        free_wakes
type Price uint32

// PriceIn returns the Price in headers that have passed Check.
func PriceIn(h wire.Headers) (p Price) {
	if !h.HasOptions() {
		return 0
	}
	if cost, ok := Cost.NumberIn(h); ok {
		p = Price(cost-1) << 1
	}
	if FreeWakes.In(h) != nil {
		p |= 1
	}
	return p
}

// OfStart returns the cost of the job's first start, and of each retry.
func (p Price) OfStart() uint32 { return uint32(p>>1) + 1 }

// OfWake returns the cost of a start that follows a wait.
func (p Price) OfWake() uint32 { return 1 - uint32(p&1) }
