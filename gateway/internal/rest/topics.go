package rest

import (
	"net/http"

	"github.com/mortarmq/mortarmq/wire/api"
)

func (r request) create() error {
	var spec api.TopicSpec
	if err := r.decode(&spec); err != nil {
		return err
	}
	declared, err := r.Caller.Create(r.Context(), r.topic, spec)
	switch {
	case err != nil:
		return err
	case declared.Created:
		return r.reply(http.StatusCreated, declared)
	}
	return r.reply(http.StatusOK, declared)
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
