//go:build linux || darwin

package driver

import (
	"testing"
	"time"
)

// Goal: the watchdog takes over from a write that takes long, once, and from no
// other. Its timer rests when there are no writes.
func TestWatchdog(t *testing.T) {
	taken := make(chan struct{}, 10)
	w := watchdog{takeOver: func() { taken <- struct{}{} }}
	defer w.stop()
	for range 1000 {
		if seq := w.begin(); !w.end(seq) {
			<-taken // the machine was slow, not the write
		}
	}
	seq := w.begin()
	<-taken
	if w.end(seq) {
		t.Error("a write whose goroutine was replaced ended as if it had not been")
	}
	if seq = w.begin(); !w.end(seq) {
		<-taken
	}
	for w.running.Load() {
		time.Sleep(watchPeriod)
	}
	if len(taken) != 0 {
		t.Error("takeOver was called twice")
	}
	if seq = w.begin(); !w.running.Load() && w.end(seq) {
		t.Error("the timer does not run during a write")
	}
	w.end(seq)
}
