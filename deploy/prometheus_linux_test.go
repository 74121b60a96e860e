package deploy

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"
)

// Goal: with the files as they are shipped, every query of the dashboard has
// data, and alerts fire on real faults and not before. It takes a quarter of an
// hour, because it waits as long as the rules do.
func TestPrometheus(t *testing.T) {
	m := newMachine(t)
	m.unpack()
	m.env = append(m.env, "MORTARMQ_ADDR=127.0.0.1:7181,127.0.0.1:7182,127.0.0.1:7183", "MORTARMQ_ADMIN=127.0.0.1:7191,127.0.0.1:7192,127.0.0.1:7193",
		"MORTARMQD_PEERS=127.0.0.1:7171/127.0.0.1:7181,127.0.0.1:7172/127.0.0.1:7182,127.0.0.1:7173/127.0.0.1:7183", "MORTARMQD_CLUSTER_SECRET_FILE=secret")
	m.run("openssl rand -hex 32 > secret; for n in 1 2 3; do mkdir disk$n; mount -t tmpfs -o size=2g tmpfs disk$n; done")
	t.Cleanup(func() { m.run("umount disk?") })
	var kill [4]func()
	for n := 1; n <= 3; n++ {
		kill[n] = m.start(fmt.Sprintf("n=%d; exec mortarmqd --node-id $n --data-dir disk$n/data --listen-peer 127.0.0.1:717$n "+
			"--listen-http 127.0.0.1:716$n --listen-client 127.0.0.1:718$n --listen-admin 127.0.0.1:719$n", n))
	}
	m.await("mortarmq leader get | grep healthy")
	m.start("exec prometheus --config.file deploy/monitoring/prometheus.yaml --storage.tsdb.path tsdb --web.listen-address 127.0.0.1:9090")

	// One group keeps up, one has lost its consumer, and a queue has no worker.
	m.run("mortarmq topics create clicks; mortarmq topics create orders --partitions 1 --set delivery_max_attempts=1")
	m.start("yes | mortarmq pub clicks --rate 5")
	m.start("while sleep 1; do curl -s -d y http://127.0.0.1:7161/v1/topics/clicks/messages; done")
	m.start("exec mortarmq sub clicks --group stats")
	m.run("seq 5 | mortarmq pub orders; mortarmq sub orders --group billing --from earliest --count 1")
	m.run("echo resize | mortarmq pub jobs --queue")
	m.refuses("mortarmq topics create orders --partitions 2", "TOPIC_EXISTS_MISMATCH")

	variables := strings.NewReplacer("$job", "mortarmq", "$namespace", ".*", "$topic", ".*", "$__rate_interval", "1m")
	queries := dashboardQueries(t)
	for _, q := range queries {
		awaitSeries(t, variables.Replace(q), 2*time.Minute)
	}
	t.Logf("%d queries have data", len(queries))

	var expected []string
	fires := func(alert, labels string) {
		t.Helper()
		awaitSeries(t, fmt.Sprintf(`ALERTS{alertstate="firing", alertname="MortarMQ%s", %s}`, alert, labels), 12*time.Minute)
		t.Log(alert, "fires")
		expected = append(expected, "MortarMQ"+alert)
	}
	noOthers := func() {
		t.Helper()
		for _, s := range series(t, `max_over_time(ALERTS{alertstate="firing"}[1h])`) {
			if !slices.Contains(expected, s.Metric["alertname"]) || s.Metric["group"] == "stats" {
				t.Errorf("%v has fired", s.Metric)
			}
		}
	}
	noOthers()

	m.run("mortarmq sub orders --group billing --max-wait 2s --exec 'exit 1'")
	fires("DeadLetters", `topic="orders", group="billing"`)
	m.run(m.manual("runbooks.md", "RB-8: dead letters", 1) + m.manual("runbooks.md", "RB-8: dead letters", 2)) // now they are a backlog
	m.run(m.manual("runbooks.md", "RB-7: old backlog", 1))

	const leave = "fallocate -l $(($(df --output=avail -BM disk1 | tr -dc 0-9) - %d))M $(mktemp -p disk1)"
	m.run(fmt.Sprintf(leave, 350)) // the reserve is 205 MiB
	fires("DiskFilling", `instance="127.0.0.1:7191"`)
	noOthers()
	m.run(fmt.Sprintf(leave, 150))
	fires("DiskFull", `instance="127.0.0.1:7191"`)
	m.run("rm disk1/tmp.*")

	kill[2]()
	fires("NodeDown", `instance="127.0.0.1:7192"`)
	fires("BacklogOld", `topic="orders", group="billing"`)
	fires("BacklogOld", `topic="jobs", group=""`)
	fires("QuorumDegraded", "")
	noOthers()
	kill[3]()
	fires("QuorumLost", "")
	noOthers()
}

type sample struct {
	Metric map[string]string
	Value  [2]any // time, and the value as a string
}

// series returns the answer to a query, or nothing while Prometheus starts. NaN
// is no data.
func series(t *testing.T, query string) []sample {
	t.Helper()
	resp, err := http.PostForm("http://127.0.0.1:9090/api/v1/query", url.Values{"query": {query}})
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusServiceUnavailable {
		return nil
	}
	var answer struct {
		Error string
		Data  struct{ Result []sample }
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil || answer.Error != "" {
		t.Fatal(query, err, answer.Error)
	}
	return slices.DeleteFunc(answer.Data.Result, func(s sample) bool { return s.Value[1] == "NaN" })
}

func awaitSeries(t *testing.T, query string, limit time.Duration) {
	t.Helper()
	for end := time.Now().Add(limit); len(series(t, query)) == 0; time.Sleep(2 * time.Second) {
		if time.Now().After(end) {
			t.Fatalf("no data for %s", query)
		}
	}
}
