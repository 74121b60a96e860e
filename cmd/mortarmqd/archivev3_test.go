//go:build linux || darwin

package main

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/wire/api"
)

// operableTopics have what version 3 has added to an archive: the first in the
// checkpoint, the second in the journal alone.
var operableTopics = [archivedBatches]string{"checkpointed", "journaled"}

func keptRecords(p *process, topic string) []api.Record {
	var tail api.Tail
	p.getJSON("/v1/tail?back=2&topic="+topic, &tail)
	return tail.Items
}

// checkOperable checks those topics. Each has a setting and had two messages.
// Retention took the first. The second has a header, and is delayed.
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
