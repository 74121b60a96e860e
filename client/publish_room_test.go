//go:build linux || darwin

package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testbroker"
)

// Goal: a Publish that waits for room holds up no other, not even in a buffer
// for one message. It is stored if room comes, and else ends with its context,
// its Producer or its Client.
func TestPublishWaitsForRoomAside(t *testing.T) {
	for end, want := range map[string]error{"room": nil, "context": context.Canceled, "producer": client.ErrClosed, "client": client.ErrClosed} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			options := testbroker.Options(t)
			options.Node.Session.MaxDelayed = 1
			d, _ := testbroker.Start(t, options)
			c := testbroker.Dial(t, d.ClientAddr(), "")
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()

			waits, outcome := make(chan error, 1), make(chan error, 1)
			p, err := c.Producer(ctx, "q", client.ProducerOptions{Queue: true, MaxBufferedMessages: 1, OnWait: func(err error) { waits <- err }})
			must(err)
			testbroker.Publish(t, c, "filler", client.Message{Delay: time.Hour})
			go func() {
				_, err := p.Publish(ctx, client.Message{Delay: time.Hour})
				outcome <- err
			}()
			if err := <-waits; !errors.Is(err, client.ErrQuota) {
				t.Fatalf("it waits for %v", err)
			}
			_, err = p.Publish(ctx, client.Message{})
			must(err)

			switch end {
			case "room":
				_, err = c.DeleteTopic(ctx, "filler")
				must(err)
				must(p.Close(ctx))
			case "context":
				cancel()
			case "producer":
				ended, stop := context.WithCancel(ctx)
				stop()
				if p.Close(ended) == nil {
					t.Error("Close has not waited for it")
				}
			case "client":
				c.Close()
			}
			if err := <-outcome; !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}
