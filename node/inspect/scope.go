package inspect

import (
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/machine"
)

// Permitted reports whether all that the query names is in its Scope. A group
// that does not exist is in none, so a refusal does not tell which ones do.
func (q *Query) Permitted(v machine.View) bool {
	switch {
	case q.Scope == nil:
		return true
	case q.Topic == "" && q.Group == "": // the caller filters these answers
		return q.Kind == QueryBroker || q.Kind == QueryTopics || q.Kind == QueryGroups
	case q.Topic != "" && !q.Scope.Has(q.Topic):
		return false
	case q.Letters.To != "" && !q.Scope.User.May(access.Publish, q.Letters.To):
		return false
	case q.Group == "":
		return true
	}
	g, _ := v.GroupByName([]byte(q.Group))
	t, ok := v.Topic(g.Topic)
	return ok && q.Scope.Has(t.Name)
}
