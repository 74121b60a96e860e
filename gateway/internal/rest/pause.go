package rest

import "net/http"

func (r request) pause() error  { return r.setPaused(true) }
func (r request) resume() error { return r.setPaused(false) }

func (r request) setPaused(paused bool) error {
	// A group in the body is refused. Ignored, it would pause the whole topic.
	if err := r.decode(&struct{}{}); err != nil {
		return err
	}
	p, err := r.Caller.SetPaused(r.Context(), r.topic, r.query.Get("group"), paused)
	if err != nil {
		return err
	}
	return r.reply(http.StatusOK, p)
}
