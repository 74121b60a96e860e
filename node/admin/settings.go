package admin

import (
	"maps"
	"net/http"
	"net/url"
	"slices"

	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire/api"
)

func settingBodies(list []inspect.SettingValue) (bodies []api.Setting) {
	for _, s := range list {
		b := api.Setting{Name: s.Setting.String(), Value: s.Value, Source: s.Source, Advice: s.Advice}
		if s.Setting.Info().Unit == op.UnitRate {
			b.Value = op.RateOf(s.Value).PerHour()
			b.Text = s.Setting.Format(s.Value)
		}
		bodies = append(bodies, b)
	}
	return bodies
}

func (h *handler) topicSet(w http.ResponseWriter, r *http.Request) {
	h.set(w, r, inspect.Query{Kind: inspect.QuerySet, Topic: pathName(r)})
}

func (h *handler) groupSet(w http.ResponseWriter, r *http.Request) {
	h.set(w, r, inspect.Query{Kind: inspect.QuerySet, Group: pathName(r)})
}

// set has a parameter for each setting that is to change.
func (h *handler) set(w http.ResponseWriter, r *http.Request, q inspect.Query) {
	params, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil || len(params) == 0 {
		badRequest("name the settings to change: ?KEY=VALUE&KEY=default").reply(w)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(params)) {
		texts := params[name]
		s, value, err := config.ParseSetting(name, texts[len(texts)-1], q.Group != "")
		if err != nil {
			badRequest("%v", err).reply(w)
			return
		}
		q.Changes = q.Changes.With(s, value)
	}
	a, f := h.query(r.Context(), q, changeTimeout)
	if f != nil {
		f.reply(w)
		return
	}
	reply(w, http.StatusOK, List[api.Setting]{Items: settingBodies(a.Settings)})
}
