//go:build linux || darwin

package task_test

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client/task"
)

// BenchmarkPublish publishes plain arguments to a broker in memory.
func BenchmarkPublish(b *testing.B) {
	type order struct {
		ID    int64
		User  string
		At    time.Time
		Items []string
		Extra map[string]any
	}
	app := task.NewApp(brokertest.Start(b).Client(), task.AppOptions{})
	ship := task.Define[order, task.None]("ship", task.Options{})
	args := order{17, "anna@example.com", time.Now(), []string{"ink", "paper"}, map[string]any{"gift": true, "floor": 3}}
	for b.Loop() {
		must(ship.Publish(b.Context(), app, args, task.PublishOptions{}))
	}
}
