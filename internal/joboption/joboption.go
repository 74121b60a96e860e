// Package joboption has the table of the options that a job carries among its
// headers (protocol.md, "Options").
//
// An option is a header whose name is one control character, its tag. No
// release has accepted such a name, so no program's header gains a meaning.
// The client's core, ops, records, schedules, dead letters and redrives copy
// headers unopened, and so need no code for an option.
//
// Priority, delay, time and name are older, and have fields of their own in
// each format. Package optiontext parses both kinds.
package joboption

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Type says how an option is written and stored.
type Type uint8

// The types.
const (
	Text     Type = iota // UTF-8 without control characters; the range is of its bytes
	Number               // stored in decimal
	Duration             // such as 90s; stored as a Number of milliseconds
	Switch               // true or false; only true is stored
)

// Option is a row of the table.
type Option struct {
	Name     string // of its parameter and its field of JSON; its flag has - for _
	Tag      byte   // 1 to 27 in All. It is on disk, and is never reused
	Type     Type
	Min, Max int64
	Since    uint8  // the format version that has brought it
	Help     string // of the flag; its argument is in back quotes
	// Field returns its text, which is "" if a job lacks the option.
	Field func(*api.Options) *string

	checkText func(string) error // of a Text that has a syntax
}

// Task says what a worker is to run.
var Task = &Option{
	Name: "task", Tag: 1, Type: Text, Min: 1, Max: 255, Since: 6,
	Help:  "name of the `task` that a worker runs for each job",
	Field: func(o *api.Options) *string { return &o.Task },
}

const dayMillis = 24 * 60 * 60 * 1000

// These replace a shared group's settings for one job.
var (
	Attempts = &Option{
		Name: "attempts", Tag: 2, Type: Number, Min: 0, Max: 1000, Since: 6,
		Help:  "maximum `number` of attempts before a job becomes a dead letter; overrides the queue's; 0 means unlimited",
		Field: func(o *api.Options) *string { return (*string)(&o.Attempts) },
	}
	Backoff = &Option{
		Name: "backoff", Tag: 3, Type: Duration, Min: 0, Max: dayMillis, Since: 6,
		Help:  "`time` before a job's first retry, which doubles with each retry; overrides the queue's",
		Field: func(o *api.Options) *string { return &o.Backoff },
	}
	BackoffMax = &Option{
		Name: "backoff_max", Tag: 4, Type: Duration, Min: 1, Max: dayMillis, Since: 6,
		Help:  "maximum `time` before a job's retry; overrides the queue's",
		Field: func(o *api.Options) *string { return &o.BackoffMax },
	}
)

// Expires is how long after its due time a job may have its first start.
var Expires = &Option{
	Name: "expires", Tag: 5, Type: Duration, Min: 1, Max: 400 * dayMillis, Since: 6,
	Help:  "cancel a job that has not started within this `time` after it is due",
	Field: func(o *api.Options) *string { return &o.Expires },
}

// These have the text of a Hook.
var (
	OnDead = &Option{
		Name: "on_dead", Tag: 6, Type: Text, Min: 1, Max: 2048, Since: 7, checkText: checkHook,
		Help:  "the `task` that the broker starts when a job dies; write TASK?queue=NAME for a task in another queue",
		Field: func(o *api.Options) *string { return &o.OnDead },
	}
	OnCancel = &Option{
		Name: "on_cancel", Tag: 7, Type: Text, Min: 1, Max: 2048, Since: 7, checkText: checkHook,
		Help:  "the `task` that the broker starts when a job is cancelled or expires, written as for --on-dead",
		Field: func(o *api.Options) *string { return &o.OnCancel },
	}
)

// These say what a job takes from the rates of its queue, and under which key.
var (
	Cost = &Option{
		Name: "cost", Tag: 8, Type: Number, Min: 1, Max: wire.MaxCost, Since: 8,
		Help:  "`number` of tokens that a job's first start and each retry take from the queue's rate limits; default 1",
		Field: func(o *api.Options) *string { return (*string)(&o.Cost) },
	}
	FreeWakes = &Option{
		Name: "free_wakes", Tag: 9, Type: Switch, Since: 8,
		Help:  "let a workflow resume after a wait without counting against the queue's rate limits",
		Field: func(o *api.Options) *string { return (*string)(&o.FreeWakes) },
	}
	InheritKey = &Option{
		Name: "inherit_key", Tag: 10, Type: Switch, Since: 8,
		Help:  "give a job's key to its children and hooks, unless their queue has order=key",
		Field: func(o *api.Options) *string { return (*string)(&o.InheritKey) },
	}
)

// All is the table, in rising order of tag.
var All = []*Option{Task, Attempts, Backoff, BackoffMax, Expires, OnDead, OnCancel, Cost, FreeWakes, InheritKey}

// ofPub has the options that a PUB may have, in the same order.
var ofPub = slices.Concat(All, []*Option{IfRunning, signalName, signalSize})

// Names returns the names of All, with spaces between them.
func Names() string {
	var names []string
	for _, o := range All {
		names = append(names, o.Name)
	}
	return strings.Join(names, " ")
}

// Flag returns the name of the option's flag.
func (o *Option) Flag() string { return strings.ReplaceAll(o.Name, "_", "-") }

// Parse returns the value to store for what a user has written. It is empty for
// a Switch that is off.
func (o *Option) Parse(text string) (value string, err error) {
	if o.Type == Switch && text == "false" {
		return "", nil
	}
	value = text
	if o.Type == Number {
		value = units.Whole(text)
	}
	if o.Type == Duration {
		if len(text) > units.DurationBytesMax {
			return "", errors.New(o.Rule())
		}
		millis, err := units.Millis(text)
		if err != nil {
			return "", errors.New(o.Rule())
		}
		value = strconv.FormatInt(millis, 10)
	}
	return value, o.check(value)
}

// check returns an error unless Parse could have returned the value.
func (o *Option) check(value string) error {
	n, valid := int64(len(value)), utf8.ValidString(value) && !strings.ContainsFunc(value, unicode.IsControl)
	if o.Type == Switch {
		n, valid = 0, api.Switch(value).IsOn()
	} else if o.Type != Text {
		n, _ = strconv.ParseInt(value, 10, 64)
		valid = strconv.FormatInt(n, 10) == value
	}
	if !valid || n < o.Min || n > o.Max {
		return errors.New(o.Rule())
	}
	if o.checkText == nil {
		return nil
	}
	if err := o.checkText(value); err != nil {
		return fmt.Errorf("%s: %w", o.Name, err)
	}
	return nil
}

// Rule says which values the option takes.
func (o *Option) Rule() string {
	switch o.Type {
	case Number:
		return fmt.Sprintf("%s must be a whole number from %d to %d", o.Name, o.Min, o.Max)
	case Switch:
		return o.Name + " must be true or false"
	case Duration:
		return fmt.Sprintf("%s must be a time from %dms to %dd, such as 90s", o.Name, o.Min, o.Max/dayMillis)
	default:
		return fmt.Sprintf("%s must be %d to %d bytes of UTF-8 without control characters", o.Name, o.Min, o.Max)
	}
}

// In returns the option's stored value, borrowed from h, or nil.
func (o *Option) In(h wire.Headers) []byte {
	for tag, value := range h.Options {
		if tag == o.Tag {
			return value
		}
	}
	return nil
}

// NumberIn returns a Number, or the milliseconds of a Duration, if h has the
// option.
func (o *Option) NumberIn(h wire.Headers) (n uint64, ok bool) {
	value := o.In(h)
	if value == nil {
		return 0, false
	}
	n, err := strconv.ParseUint(string(value), 10, 64)
	return n, err == nil
}

func (o *Option) append(h wire.Headers, value string) wire.Headers {
	return wire.AppendHeader(h, string(rune(o.Tag)), value)
}

// Encode returns the headers that carry the options.
func Encode(options api.Options) (h wire.Headers, err error) {
	if options == (api.Options{}) {
		return nil, nil
	}
	fields := new(options) // only now, because Field moves it to the heap
	for _, o := range All {
		text := *o.Field(fields)
		if text == "" {
			continue
		}
		value, err := o.Parse(text)
		if err != nil {
			return nil, err
		}
		if value != "" {
			h = o.append(h, value)
		}
	}
	return h, nil
}

// Decode returns the options in h. It skips those of a later release.
func Decode(h wire.Headers) api.Options {
	if !h.HasOptions() {
		return api.Options{}
	}
	var options api.Options
	for tag := range h.Options { // a job has few of them
		at := slices.IndexFunc(All, func(o *Option) bool { return o.Tag == tag })
		if at < 0 {
			continue
		}
		o := All[at]
		text := string(o.In(h))
		if o.Type == Duration && text != "" {
			text += "ms"
		}
		*o.Field(&options) = text
	}
	return options
}

// Only returns a copy of the options in h, without its other headers.
func Only(h wire.Headers) (options wire.Headers) {
	for tag, value := range h.Options {
		options = wire.AppendHeader(options, string(rune(tag)), value)
	}
	return options
}

// Check returns an error unless Encode could have written the options in h. So
// a broker refuses an option of a later release, and does not ignore it.
func Check(h wire.Headers) error {
	rest := ofPub
	for tag, value := range h.Options {
		for len(rest) > 0 && rest[0].Tag != tag {
			rest = rest[1:]
		}
		if len(rest) == 0 {
			return fmt.Errorf("the option with tag %d is unknown, repeated or out of order: upgrade the broker, or fix the client", tag)
		}
		if err := rest[0].check(string(value)); err != nil {
			return err
		}
		rest = rest[1:]
	}
	return nil
}

// NewerThan returns an option in h that a log of this version may not have, or
// nil.
func NewerThan(h wire.Headers, version uint8) *Option {
	for tag := range h.Options {
		if i := slices.IndexFunc(ofPub, func(o *Option) bool { return o.Tag == tag }); i >= 0 && ofPub[i].Since > version {
			return ofPub[i]
		}
	}
	return nil
}
