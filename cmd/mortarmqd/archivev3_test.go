//go:build linux || darwin

package main

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

// operableTopics have what version 3 has added to an archive: the first in the
// checkpoint, the second in the journal alone.
var operableTopics = [archivedBatches]string{"checkpointed", "journaled"}

// publishOperable makes a topic with a setting and two messages. Retention
// takes the first. The second has a header, and is delayed.
func publishOperable(t *testing.T, p *process, topic string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cl, err := client.Dial(ctx, client.Options{Addrs: []string{p.client}})
	check(cl, err)
	defer cl.Close()
	producer, err := cl.Producer(ctx, topic, client.ProducerOptions{})
	check(producer, err)
	m := client.Message{Key: []byte("k"), Headers: client.Headers{{Name: "h", Value: "v"}}}
	check(producer.Publish(ctx, m))
	m.Delay = client.MaxDelay
	check(producer.Publish(ctx, m))
	a, err := admin.New(admin.Options{Addrs: []string{p.admin}})
	check(a, err)
	check(a.SetTopic(ctx, topic, admin.Changes{"retention_ms": "1"}))
	for len(keptRecords(p, topic)) > 1 {
		check(nil, ctx.Err())
		time.Sleep(100 * time.Millisecond)
	}
}

func keptRecords(p *process, topic string) []api.Record {
	var tail api.Tail
	p.getJSON("/v1/tail?back=2&topic="+topic, &tail)
	return tail.Items
}

// checkOperable checks that a broker has what publishOperable has left.
func checkOperable(t *testing.T, p *process) {
	for _, name := range operableTopics {
		var topic api.Topic
		p.getJSON("/v1/topics/"+name, &topic)
		isSet := slices.ContainsFunc(topic.Settings, func(s api.Setting) bool { return s.Name == "retention_ms" && s.Value == 1 })
		if kept := keptRecords(p, name); !isSet || len(kept) != 1 || kept[0].Sequence != 2 || len(kept[0].Headers) != 1 {
			t.Errorf("%s has %+v and the settings %+v", name, kept, topic.Settings)
		}
	}
}
