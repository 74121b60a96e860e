package access

import (
	"errors"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/wire"
)

// Rights is a set of rights.
type Rights uint8

// The rights. None includes another.
const (
	Publish Rights = 1 << iota
	Consume
	Create
	Delete
	Operate
	Signal
	Read
	Limit // the limits of single keys

	// AnyRight has every right, also those of later releases. One is enough to
	// learn that a topic exists.
	AnyRight = ^Rights(0)
	// All is all but Read and Limit.
	All = Any | Signal
	// Any is all but Signal, Read and Limit.
	Any = Publish | Consume | Create | Delete | Operate
)

// Everything is the pattern that matches every topic.
const Everything = ">"

const dlqSuffix = ".dlq"

// Rule gives rights on the topics that match a pattern, and on their .dlq
// topics.
//
// A pattern is a topic name in which "*" stands for one token, and a last ">"
// for one or more. With ".dlq" behind it, it matches only the .dlq topics.
type Rule struct {
	Rights  Rights
	Pattern string
}

func (r Rule) validate() error {
	pattern, isDLQ := strings.CutSuffix(r.Pattern, dlqSuffix)
	if isDLQ && r.Rights != Consume {
		return errors.New("only consume can be given on a dead-letter topic alone: name its source topic")
	}
	tokens := strings.Split(pattern, ".")
	for i, t := range tokens {
		if t == "*" || t == ">" && i == len(tokens)-1 {
			tokens[i] = "x"
		}
	}
	if wire.CheckTopicName([]byte(strings.Join(tokens, "."))) != nil {
		return errors.New("a pattern is a topic name in which * stands for one whole token, and a last > for one or more")
	}
	return nil
}

func (r Rule) matches(topic string) bool {
	pattern, dlqOnly := strings.CutSuffix(r.Pattern, dlqSuffix)
	source, isDLQ := strings.CutSuffix(topic, dlqSuffix)
	if strings.HasSuffix(source, dlqSuffix) { // no topic has such a name
		return r.Pattern == Everything
	}
	return (isDLQ || !dlqOnly) && match(pattern, source)
}

func match(pattern, name string) bool {
	for pattern != Everything {
		want, patternRest, patternGoesOn := strings.Cut(pattern, ".")
		token, nameRest, nameGoesOn := strings.Cut(name, ".")
		if want != "*" && want != token || patternGoesOn != nameGoesOn {
			return false
		}
		if !patternGoesOn {
			break
		}
		pattern, name = patternRest, nameRest
	}
	return true
}

// May reports whether the user has one of the rights on a topic or .dlq topic.
func (u *User) May(rights Rights, topic string) bool {
	return slices.ContainsFunc(u.Rules, func(r Rule) bool { return r.Rights&rights != 0 && r.matches(topic) })
}

// OperatesAll reports whether the user has Operate on Everything.
func (u *User) OperatesAll() bool {
	return slices.ContainsFunc(u.Rules, func(r Rule) bool { return r.Rights&Operate != 0 && r.Pattern == Everything })
}

// Scope is the topics on which a user has one of some rights.
type Scope struct {
	User   *User
	Rights Rights
}

// Has reports whether a topic or .dlq topic is in the scope.
func (s *Scope) Has(topic string) bool { return s.User.May(s.Rights, topic) }
