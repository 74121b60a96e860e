package admin

import (
	"net/http"
	"net/url"

	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Any printable name may be that of a user's group. So a default group is shown
// with the empty name, and a request names its queue instead. The node knows it
// by wire.DefaultGroupName, which never leaves the port.

// shownGroup returns the name that answers have for a group of the node.
func shownGroup(name string) string {
	if wire.IsDefaultGroup(name) {
		return ""
	}
	return name
}

// innerGroup reverses shownGroup.
func innerGroup(topic, shown string) string {
	if shown == "" {
		return wire.DefaultGroupName(topic)
	}
	return shown
}

// ofQueue makes the handler of a group's path serve the default group of the
// queue that the path names.
func ofQueue(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.SetPathValue("name", wire.DefaultGroupName(pathName(r)))
		next(w, r)
	}
}

// groupParam returns the group that the parameter group or queue names, or "".
func groupParam(v url.Values) (string, *failure) {
	group, queue := v.Get("group"), v.Get("queue")
	switch {
	case queue == "":
		return group, nil
	case group != "":
		return "", badRequest("group and queue cannot be combined: each names one group")
	}
	return wire.DefaultGroupName(queue), nil
}

func groupKind(name string, shared bool) string {
	switch {
	case wire.IsDefaultGroup(name):
		return api.KindQueue
	case shared:
		return api.KindShared
	}
	return api.KindPartitioned
}

func topicKind(queue bool) string {
	if queue {
		return api.KindQueue
	}
	return api.KindLog
}

func orderName(byKey bool) string {
	if byKey {
		return api.OrderKey
	}
	return ""
}
