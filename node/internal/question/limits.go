package question

import "github.com/mortarmq/mortarmq/node/machine"

// Limit asks for the limits of a key, or of the group if it is empty.
type Limit string

// Answer returns them.
func (q Limit) Answer(s *State) machine.LimitView {
	if q == "" {
		return s.View.GroupLimit(s.Group.ID, s.Now)
	}
	return s.View.KeyLimit(s.Group.ID, string(q), s.Now)
}

// LimitsMax bounds a page of Limits.
const LimitsMax = 500

// limitSize is what a limit takes of an answer, without its key.
const limitSize = 128

// Limits asks for the keys that have limits of their own.
type Limits struct {
	After string // the last key of the page before
	Max   int
}

// LimitPage is the answer to Limits and Balances.
type LimitPage struct {
	Items   []machine.LimitView
	More    bool
	Unnamed int // see machine.View.UsedKeys
}

// Answer returns one page.
func (q Limits) Answer(s *State) (page LimitPage) {
	key := s.View.NextLimitedKey(s.Group.ID, q.After)
	for key != "" && len(page.Items) < q.Max && s.Reserve(limitSize+len(key)) {
		s.View.Work().Visit(1)
		page.Items = append(page.Items, Limit(key).Answer(s))
		key = s.View.NextLimitedKey(s.Group.ID, key)
	}
	page.More = key != ""
	return page
}

// Balances asks for up to so many keys whose buckets are not full.
type Balances int

// Answer returns the only page.
func (q Balances) Answer(s *State) (page LimitPage) {
	var keys []string
	keys, page.Unnamed = s.View.UsedKeys(s.Group.ID, int(q), s.Now)
	for _, key := range keys {
		if !s.Reserve(limitSize + len(key)) {
			s.TooLarge()
			break
		}
		page.Items = append(page.Items, s.View.KeyLimit(s.Group.ID, key, s.Now))
	}
	return page
}
