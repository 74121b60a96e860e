//go:build linux || darwin

package broker_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/mortarmq/mortarmq/broker"
	"github.com/mortarmq/mortarmq/client"
)

// A durable queue inside the program.
func Example() {
	dir, err := os.MkdirTemp("", "queue")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	b, err := broker.Open(broker.Options{Dir: dir, Config: map[string]string{"storage_reserve": "1MiB"}})
	if err != nil {
		log.Fatal(err)
	}
	defer b.Close()
	c, err := b.Client()
	if err != nil {
		log.Fatal(err)
	}
	p, err := c.Producer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := p.Publish(ctx, client.Message{Value: []byte("two bricks")}); err != nil {
		log.Fatal(err)
	}
	consumer, err := c.Consumer(ctx, "orders", "billing", client.ConsumerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	err = consumer.Run(ctx, func(_ context.Context, d *client.Delivery) error {
		fmt.Printf("order: %s\n", d.Value)
		cancel() // a service would go on
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output: order: two bricks
}

// Let other programs and the command line in, and end when the broker fails.
func ExampleOpen_ports() {
	b, err := broker.Open(broker.Options{Dir: "data", Config: map[string]string{
		"listen_client": "127.0.0.1:7188",
		"listen_admin":  "127.0.0.1:7190",
	}})
	if err != nil {
		log.Fatal(err)
	}
	<-b.Done()
	log.Fatal(b.Close())
}
