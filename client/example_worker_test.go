//go:build linux || darwin

package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"time"

	embedded "github.com/mortarmq/mortarmq/broker"
	"github.com/mortarmq/mortarmq/client"
)

// queueClient returns a client of a broker in memory, whose queue "mails" has
// some jobs. A program calls client.Dial.
func queueClient(jobs ...string) (c *client.Client, stop func() error) {
	b, err := embedded.Open(embedded.Options{InMemory: true, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		log.Fatal(err)
	}
	if c, err = b.Client(); err != nil {
		log.Fatal(err)
	}
	p, err := c.Producer(context.Background(), "mails", client.ProducerOptions{Queue: true})
	if err != nil {
		log.Fatal(err)
	}
	for _, job := range jobs {
		if _, err := p.Publish(context.Background(), client.Message{Value: []byte(job)}); err != nil {
			log.Fatal(err)
		}
	}
	return c, b.Close
}

// Run up to eight jobs at a time. Any number of such programs share the queue.
func ExampleClient_Worker() {
	c, stop := queueClient("anna@example.com", "", "bert@example.com")
	defer stop()

	// A service ends this context on SIGTERM, with signal.NotifyContext. The
	// example ends it when no job is left.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	w, err := c.Worker(ctx, "mails", client.WorkerOptions{Slots: 8, OnIdle: cancel})
	if err != nil {
		log.Fatal(err)
	}
	err = w.Run(ctx, func(ctx context.Context, d *client.Delivery) error {
		if len(d.Value) == 0 {
			return client.Reject(errors.New("no address")) // a retry would not help
		}
		fmt.Printf("sent to %s\n", d.Value)
		return nil // any other error: try again later
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	fmt.Println("dead letters:", w.Stats().Rejected)
	// Unordered output:
	// sent to anna@example.com
	// sent to bert@example.com
	// dead letters: 1
}

// Take a job and settle it in separate steps. The receipt is text, so another
// process may finish the job.
func ExampleClient_Receive() {
	c, stop := queueClient("anna@example.com")
	defer stop()
	ctx := context.Background()

	jobs, err := c.Receive(ctx, "mails", client.ReceiveOptions{Max: 10, Wait: 20 * time.Second, Lease: time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	for _, d := range jobs {
		fmt.Printf("sent to %s\n", d.Value)
		if err := c.Ack(ctx, d.Receipt); err != nil {
			log.Fatal(err)
		}
	}
	// Output: sent to anna@example.com
}
