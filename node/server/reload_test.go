//go:build linux || darwin

package server

import (
	"testing"
	"testing/synctest"
	"time"
)

// Goal: files are read every 10 s without a signal. The time is virtual.
func TestReloadWithoutSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped, reloads := make(chan struct{}), 0
		time.AfterFunc(31*time.Second, func() { close(stopped) })
		if reloadUntil(stopped, nil, func(bool) { reloads++ }, func() {}); reloads != 3 {
			t.Fatalf("%d reloads", reloads)
		}
	})
}
