package rest

import (
	"maps"
	"net/http"
	"slices"

	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// declared is the answer to a PUT.
type declared struct {
	api.Declared
	// Ignored names the parts of the request that the topic does not have,
	// because it existed.
	Ignored []string `json:"ignored,omitempty"`
}

func (r request) create() error {
	var spec api.TopicSpec
	if err := r.decode(&spec); err != nil {
		return err
	}
	d, err := r.Caller.Create(r.Context(), r.topic, spec)
	if err != nil {
		return err
	}
	if spec.Order != "" && spec.Order != d.Order {
		const text = "the queue exists without the order key, and its order is fixed: use another name, or delete it first"
		return &service.Failure{Status: http.StatusConflict, Code: wire.CodeTopicExistsMismatch, Message: text}
	}
	status := http.StatusOK
	if d.Created {
		status = http.StatusCreated
	}
	return r.reply(status, declared{d, differences(&spec, &d.Queue)})
}

// differences names the parts of spec that q does not have.
func differences(spec *api.TopicSpec, q *api.Queue) (names []string) {
	if spec.Partitions != 0 && spec.Partitions != q.Partitions {
		names = append(names, "partitions")
	}
	if spec.DeadLetterTopic != "" && spec.DeadLetterTopic != q.DeadLetterTopic {
		names = append(names, "dead_letter_topic")
	}
	for _, has := range q.Settings {
		if text, asked := spec.Settings[has.Name]; asked && !settingIs(has, text) {
			names = append(names, "settings."+has.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(spec.Attributes)) {
		if value, ok := q.Attributes[name]; !ok || value != spec.Attributes[name] {
			names = append(names, "attributes."+name)
		}
	}
	return names
}

// settingIs reports whether a setting has the value that text stands for.
func settingIs(s api.Setting, text string) bool {
	_, value, _ := config.ParseSetting(s.Name, text, false) // the broker has accepted it
	if value == op.Unset {
		return s.Source == "default"
	}
	return s.Value == value
}

func (r request) change() error {
	var change api.TopicChange
	if err := r.decode(&change); err != nil {
		return err
	}
	q, err := r.Caller.Change(r.Context(), r.topic, change)
	if err != nil {
		return err
	}
	return r.reply(http.StatusOK, q)
}

func (r request) describe() error {
	q, err := r.Caller.Describe(r.Context(), r.topic)
	if err != nil {
		return err
	}
	return r.reply(http.StatusOK, q)
}

func (r request) delete() error {
	deleted, err := r.Caller.Delete(r.Context(), r.topic)
	if err != nil {
		return err
	}
	return r.reply(http.StatusOK, map[string]bool{"deleted": deleted})
}
