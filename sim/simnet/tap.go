package simnet

import "github.com/mortarmq/mortarmq/clock"

// Tapper makes a Tap for each direction of each connection.
type Tapper interface {
	Tap(from, to string) Tap
}

// Tap reads one direction of a connection.
type Tap interface {
	// Sent gets the next bytes of the stream. They are borrowed.
	Sent(at clock.Instant, data []byte)
	// Arrived reports that the given number of further bytes has reached the
	// receiver's machine.
	Arrived(at clock.Instant, bytes int)
}
