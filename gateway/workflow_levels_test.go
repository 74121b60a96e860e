//go:build linux || darwin

package gateway_test

import (
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

func (f *flow) atLevel(level, path, body string) answer {
	return f.do("POST", "/v1/topics/q/"+path, body, "Mortarmq-Workflows", level)
}

// Goal: a worker of a library up to 0.11.0 gets no job, and is told why. It can
// still acknowledge a job that it has got before the upgrade.
func TestOlderLibraryGetsNoJobs(t *testing.T) {
	f := startFlow(t, "")
	next := f.post("q/messages", "plain").get("job")
	for _, level := range []string{"1", "4"} {
		f.atLevel(level, "receive", "").has("message", wire.TextOlderWorker)
		f.do("POST", "/v1/receive", `{"queues": [{"topic": "q"}]}`, "Mortarmq-Workflows", level).has("message", wire.TextOlderWorker)
	}
	f.atLevel("4", "ack", `{"receipts": ["`+f.receipt+`"], "next": {}}`).has("failed", "0", "next", "")
	f.job(f.id).has("state", "done")
	f.run().has("items.0.job", next, "items.0.attempt", "1")
}

// Goal: a new queue protects a due job from replace, however it is created.
func TestNewQueuesKeepDueJobs(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	for _, value := range []string{"first", "second"} {
		c.post("q/messages?name=index&replace=true", value)
	}
	c.post("q/receive?wait=30s", "").has("items.0.value", "first")
}
