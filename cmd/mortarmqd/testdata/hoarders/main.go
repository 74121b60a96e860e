// Command hoarders is the worker of the queue "a.go", beside those of the other
// languages in this directory. Its workflows save large steps, and print each
// run of a step. They have one attempt, so a wait that costs one is fatal.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

type order struct {
	N int `json:"n"`
}

func hoard(ctx context.Context, o order) (int, error) {
	for _, name := range []string{"a", "b", "c", "d"} {
		_, err := task.Step(ctx, name, func(context.Context) (string, error) {
			fmt.Println("ran", o.N, name)
			return strings.Repeat("x", 100_000), nil
		})
		if err != nil {
			return 0, err
		}
	}
	return o.N, nil
}

func main() {
	ctx := context.Background()
	c, err := client.Dial(ctx, client.Options{Addrs: strings.Split(os.Getenv("MORTARMQ_ADDR"), ","), Token: os.Getenv("MORTARMQ_TOKEN")})
	if err != nil {
		log.Fatal(err)
	}
	app := task.NewApp(c, task.AppOptions{})
	task.Define[order, int]("patient", task.Options{Queue: "a.go"}).Handle(app, hoard)
	// Its timeout ends before the library gives up waiting for room.
	task.Define[order, int]("hasty", task.Options{Queue: "a.go", Timeout: 8 * time.Second}).Handle(app, hoard)
	log.Fatal(app.Work(ctx, client.WorkerOptions{Slots: 4}))
}
