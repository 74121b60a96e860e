//go:build linux || darwin

package manual

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
)

// .ci/clients runs the Python and the TypeScript of this page.
const languagesPage = "docs/guide/languages.md"

func init() {
	sessions = append(sessions, session{name: "common tasks", page: languagesPage, needs: []string{"curl", "jq"}, script: `
		mortarmqd & serving
		{Publish a job 1}
		{Run a worker 1}
		{Wait for the result 1}
		{Run a job later, or cancel it 1}
		{Run a job each night 1}
		{Limit, pause and count 1}`,
		prints: []string{`"failed":0`, "small-17.jpg\n", `"state":"cancelled"`, `"name":"nightly"`, `"10/s"`, `{"paused":true}`, "\n0\n", `{"paused":false}`}})
}

// Goal: the Go of the common tasks is in this file, and does what the page
// says.
func TestGoCommonTasks(t *testing.T) {
	printsInOrder(t, read(t, "languages_test.go"), goLines(t, languagesPage))
	addr, ctx := brokertest.Start(t, "listen_client=127.0.0.1:0").ClientAddr(), t.Context()

	c, err := client.Dial(ctx, client.Options{Addrs: []string{addr}})
	check(t, err)
	defer c.Close()
	photos, err := c.Producer(ctx, "photos", client.ProducerOptions{Queue: true})
	check(t, err)
	job, err := photos.Publish(ctx, client.Message{Value: []byte(`{"photo": 17}`), Priority: client.PriorityHigh})
	check(t, err)

	w, err := c.Worker(ctx, "photos", client.WorkerOptions{Slots: 8})
	check(t, err)
	go w.Run(ctx, func(ctx context.Context, d *client.Delivery) error {
		var v struct{ Photo int }
		if err := json.Unmarshal(d.Value, &v); err != nil {
			return client.Reject(err)
		}
		return d.SetResult(fmt.Appendf(nil, "small-%d.jpg", v.Photo))
	})

	ended, err := c.WaitJob(ctx, "photos", job.JobID(), client.JobOptions{})
	check(t, err)
	result, err := ended.ResultBytes()
	check(t, err)

	later, err := photos.Publish(ctx, client.Message{Value: []byte(`{"photo": 18}`), Delay: time.Hour, Name: "photo-18"})
	check(t, err)
	cancelled, err := c.CancelJob(ctx, "photos", later.JobID(), client.JobOptions{})
	check(t, err)

	_, err = c.SetSchedule(ctx, "photos", "nightly", client.Schedule{Value: []byte(`{"photo": 1}`), Cron: "0 2 * * *", TZ: "Europe/Berlin"})
	check(t, err)

	err = c.SetTopic(ctx, "photos", client.Settings{"max_rate": "10/s"})
	check(t, err)
	err = c.Pause(ctx, "photos")
	check(t, err)
	counts, err := c.Queue(ctx, "photos")
	check(t, err)
	_, err = c.Resume(ctx, "photos")
	check(t, err)
	if string(result) != "small-17.jpg" || cancelled.State != "cancelled" || counts.Held != "paused" {
		t.Errorf("got %q, %+v, %+v", result, cancelled, counts)
	}
}
