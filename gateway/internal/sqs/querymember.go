package sqs

import (
	"cmp"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/internal/boundedjson"
	"github.com/mortarmq/mortarmq/internal/jsontype"
)

// member describes a struct field of an action's input or response. Its name in
// the query protocol is derived from its JSON name, so the two protocols can
// share their types.
type member struct {
	name      string // the field's JSON name
	index     []int
	max       int // the most items that a list or map may have
	plural    bool
	omitEmpty bool
}

var memberCache sync.Map // from reflect.Type to []member

// membersOf returns the members of a struct, with those of embedded structs.
func membersOf(t reflect.Type) []member {
	if cached, ok := memberCache.Load(t); ok {
		return cached.([]member)
	}
	var members []member
	for _, f := range jsontype.Members(t) {
		limit, _ := strconv.Atoi(f.Tag.Get("max")) // 0 if the field has no max tag
		members = append(members, member{
			name: f.Key, index: f.Index, max: cmp.Or(limit, boundedjson.DefaultMax),
			plural: f.Type.Kind() == reflect.Map || isList(f.Type), omitEmpty: len(f.Options) > 0,
		})
	}
	memberCache.Store(t, members)
	return members
}

// isList reports whether t is a slice, and not one of bytes.
func isList(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8
}

// queryName returns m's name in the query protocol. For a list or map, that is
// the singular name that each item has.
func (m member) queryName(action string) string {
	switch {
	case !m.plural:
		return m.name
	case m.name == "Entries":
		return action + "RequestEntry"
	case m.name == "Successful", m.name == "Results":
		return action + "ResultEntry"
	case m.name == "Failed":
		return "BatchResultErrorEntry"
	case m.name == "queueUrls":
		return "QueueUrl"
	}
	return strings.TrimSuffix(m.name, "s")
}

// keyName returns the name that the query protocol gives to the keys of the map
// m.
func (m member) keyName() string {
	if strings.EqualFold(m.name, "Tags") {
		return "Key"
	}
	return "Name"
}
