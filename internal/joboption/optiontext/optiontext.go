// Package optiontext reads the options of a job from what users write: the
// flags of pub, its lines of JSON, the query of a publish, and a batch.
//
// Read does not check how options combine, because a line may complete what the
// flags have begun.
package optiontext

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/internal/word"
	"github.com/mortarmq/mortarmq/wire"
)

// Source is where a text was written. Some released options differ by it in
// their syntax and in their errors.
type Source uint8

// The sources.
const (
	Flag  Source = iota // of pub
	Line                // of pub --ndjson
	Query               // of a publish over HTTP
	Batch               // a message of one
)

// Row is an option that a publisher can write.
type Row struct {
	Name string
	Help string // of the flag; its argument is in back quotes
	// Parse sets the option in m.
	Parse func(m *client.Message, text string, from Source) error
	// Switch returns the variable of a flag that has no argument.
	Switch func(m *client.Message) *bool

	inJSON string // the name of the field, unless that is Name
}

// SignalValue is the option whose text is JSON, so a string keeps its quotes.
const SignalValue = "signal_value"

// Rows has all options. A new one is a row of joboption.All.
var Rows = append([]Row{
	{Name: "priority", Parse: parsePriority,
		Help: "the `priority` of every job: lowest, low, normal (the default), high or highest"},
	{Name: "delay", inJSON: "delay_ms", Parse: parseDelay,
		Help: "deliver each message no earlier than this `time` after it is stored, such as 90s; at most 400d"},
	{Name: "at", Parse: parseAt,
		Help: "deliver each message no earlier than this `time`, such as 2026-01-31T12:00:00Z or \"2026-01-31 08:00\"; at most 400d from now"},
	{Name: "name", Parse: parseName,
		Help: "the `name` of every job; one is not stored if the queue has an unstarted job with its name. Implies --queue"},
	{Name: "replace", Parse: parseReplace, Switch: func(m *client.Message) *bool { return &m.Replace },
		Help: "cancel the unstarted job that has the name, and store this one"},
	{Name: "if_running", Parse: parseIfRunning,
		Help: "the `rule` if the name has a living job: join answers with that job, and cancel ends it first"},
	{Name: "signal", Parse: parseSignal,
		Help: "send the signal with this `name` to the job that is stored or joined; needs --if-running"},
	{Name: SignalValue, Parse: parseSignalValue,
		Help: "the value of that signal, in `JSON`"},
}, carriedRows()...)

// carriedRows returns a row for each of joboption.All. It sets the field of
// client.Message that has the option's name.
func carriedRows() (rows []Row) {
	for _, o := range joboption.All {
		field := fieldOf(o)
		in := func(m *client.Message) reflect.Value { return reflect.ValueOf(m).Elem().FieldByIndex(field.Index) }
		row := Row{Name: o.Name, Help: o.Help, Parse: func(m *client.Message, text string, _ Source) error { return setField(in(m), o, text) }}
		if o.Type == joboption.Switch {
			row.Switch = func(m *client.Message) *bool { return in(m).Addr().Interface().(*bool) }
		}
		rows = append(rows, row)
	}
	return rows
}

func fieldOf(o *joboption.Option) reflect.StructField {
	isNamed := func(name string) bool { return strings.EqualFold(name, strings.ReplaceAll(o.Name, "_", "")) }
	field, ok := reflect.TypeFor[client.Message]().FieldByNameFunc(isNamed)
	if !ok {
		panic("client.Message has no field for the option " + o.Name)
	}
	return field
}

// setField sets a string, a bool, an int or a time.Duration. An empty text is
// no option, as an empty key is no key.
func setField(field reflect.Value, o *joboption.Option, text string) error {
	if text == "" {
		field.SetZero()
		return nil
	}
	value, err := o.Parse(Fold(o, text))
	if err != nil {
		return err
	}
	if o.Type == joboption.Text {
		field.SetString(value)
		return nil
	}
	if o.Type == joboption.Switch {
		field.SetBool(value != "")
		return nil
	}
	n, err := strconv.ParseInt(value, 10, 64)
	if o.Type == joboption.Duration {
		n *= int64(time.Millisecond)
	}
	if n == 0 {
		n = -1 // client.UnlimitedAttempts or client.NoBackoff
	}
	field.SetInt(n)
	return err
}

// hookWords matches the parameters of a hook whose values are words.
var hookWords = regexp.MustCompile(`[?&](priority|free_wakes|inherit_key)=[^&]*`)

// Fold returns the text of an option with its words in their canonical
// spelling, which is the only one that the option's own Parse takes.
func Fold(o *joboption.Option, text string) string {
	if o.Type == joboption.Switch {
		return word.Fold(text)
	}
	task, query, hasQuery := strings.Cut(text, "?")
	if !hasQuery || o != joboption.OnDead && o != joboption.OnCancel {
		return text
	}
	return task + hookWords.ReplaceAllStringFunc("?"+query, func(parameter string) string {
		name, value, _ := strings.Cut(parameter, "=")
		return name + "=" + word.Fold(value)
	})
}

// NameIn returns what a source calls the option.
func (r *Row) NameIn(from Source) string {
	if from == Flag {
		return strings.ReplaceAll(r.Name, "_", "-")
	}
	if r.inJSON != "" && (from == Line || from == Batch) {
		return r.inJSON
	}
	return r.Name
}

// Names returns what a source calls the options.
func Names(from Source) (names []string) {
	for i := range Rows {
		names = append(names, Rows[i].NameIn(from))
	}
	return names
}

// Read sets in m each option that lookUp finds.
func Read(m *client.Message, from Source, lookUp func(name string) (text string, given bool)) error {
	for i := range Rows {
		text, given := lookUp(Rows[i].NameIn(from))
		if !given {
			continue
		}
		changed := *m // so a message without options stays off the heap
		if err := Rows[i].Parse(&changed, text, from); err != nil {
			return err
		}
		*m = changed
	}
	return nil
}

// Fields is the reverse of Read: the options of m as a batch has them.
func Fields(m *client.Message) map[string]any {
	fields := map[string]any{}
	set := func(name string, given bool, value any) {
		if given {
			fields[name] = value
		}
	}
	millis := func(d time.Duration) string { return fmt.Sprint((d + time.Millisecond - 1).Milliseconds(), "ms") }
	set("priority", m.Priority != client.PriorityNormal, m.Priority.String())
	set("delay_ms", m.Delay > 0, millis(m.Delay))
	set("at", !m.At.IsZero(), m.At.UTC().Format(time.RFC3339Nano))
	set("name", m.Name != "", m.Name)
	set("replace", m.Replace, true)
	set("if_running", m.IfRunning != "", m.IfRunning)
	set("signal", m.Signal != "", m.Signal)
	set(SignalValue, len(m.SignalValue) > 0, jsonText(m.SignalValue))
	for _, o := range joboption.All {
		field := reflect.ValueOf(m).Elem().FieldByIndex(fieldOf(o).Index)
		value := field.Interface()
		if d, ok := value.(time.Duration); ok {
			value = millis(d) // 0 for client.NoBackoff
		} else if value == client.UnlimitedAttempts {
			value = 0
		}
		set(o.Name, !field.IsZero(), value)
	}
	return fields
}

// jsonText is a json.RawMessage that also prints as its text.
type jsonText string

func (t jsonText) MarshalJSON() ([]byte, error) { return []byte(t), nil }

// named puts the name of an option before its error. The parser of flags does
// that itself.
func named(name string, from Source, err error) error {
	if err == nil || from == Flag {
		return err
	}
	return fmt.Errorf("%s: %w", name, err)
}

func parsePriority(m *client.Message, text string, from Source) (err error) {
	if text != "" || from != Query {
		m.Priority, err = wire.ParsePriority(word.Fold(text))
	}
	return err
}

func parseDelay(m *client.Message, text string, from Source) (err error) {
	switch from {
	case Query:
		m.Delay, err = units.Parameter("delay", text, client.MaxDelay)
	case Line, Batch:
		m.Delay, err = DelayField("delay_ms", text)
	case Flag:
		ms, err := units.Millis(text)
		if err != nil || ms < 0 || ms > client.MaxDelay.Milliseconds() {
			return errors.New("must be a time from 0 to 400d, such as 500ms, 90s or 7d")
		}
		m.Delay = time.Duration(ms) * time.Millisecond
	}
	return err
}

// DelayField parses a field of JSON that holds a delay.
func DelayField(name, text string) (time.Duration, error) {
	ms, err := strconv.ParseInt(units.Whole(text), 10, 64)
	if err != nil && len(text) <= units.DurationBytesMax {
		ms, err = units.Millis(text)
	}
	if longest := client.MaxDelay.Milliseconds(); err != nil || ms < 0 || ms > longest {
		return 0, fmt.Errorf("%s must be whole milliseconds from 0 to %d, or a time such as 90s", name, longest)
	}
	return time.Duration(ms) * time.Millisecond, nil
}

// parseAt takes a time that has passed: the same command may run again later.
func parseAt(m *client.Message, text string, from Source) (err error) {
	if from == Query || from == Batch {
		m.At, err = remoteTime(text)
		return named("at", from, err)
	}
	m.At, err = units.Time(text, time.Now())
	if err == nil && time.Until(m.At) > client.MaxDelay {
		err = errors.New("must be at most 400d from now")
	}
	return named("at", from, err)
}

// remoteTime parses the time of a caller whose zone is not known. "" is the
// zero time.
func remoteTime(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	at, err := units.Time(text, time.Now().UTC())
	if err != nil && text[0] == ' ' { // in a query, +1h arrives so unless it is escaped
		at, err = units.Time("+"+text[1:], time.Now())
	}
	if err != nil {
		return at, fmt.Errorf("%.40q is not a time such as 2027-01-31T12:00:00Z (RFC 3339), 2027-01-31 13:00+01:00 or +1h", text)
	}
	if time.Until(at) > client.MaxDelay {
		return at, fmt.Errorf("%.40s is more than 400 days ahead", text)
	}
	return at, nil
}

// parseName refuses an empty name: its sender would count on a uniqueness that
// it does not get.
func parseName(m *client.Message, text string, from Source) error {
	m.Name = text
	return named("name", from, wire.CheckJobName(text))
}

func parseReplace(m *client.Message, text string, _ Source) error {
	text = word.Fold(text)
	if text != "true" && text != "false" {
		return fmt.Errorf("replace must be true or false, not %.40q", text)
	}
	m.Replace = text == "true"
	return nil
}

// parseIfRunning and parseSignal refuse an empty text, as parseName does.
func parseIfRunning(m *client.Message, text string, _ Source) error {
	m.IfRunning = word.Fold(text)
	if text == "" {
		return errors.New("if_running must be join or cancel")
	}
	return nil
}

func parseSignal(m *client.Message, text string, _ Source) error {
	m.Signal = text
	if text == "" {
		return errors.New("a signal needs a name")
	}
	return nil
}

func parseSignalValue(m *client.Message, text string, _ Source) error {
	m.SignalValue = []byte(text)
	return nil
}

// CheckIdentity returns what is wrong with if_running and the signal of a
// complete message, or nil.
func CheckIdentity(m *client.Message) error {
	_, err := joboption.Identity{IfRunning: m.IfRunning, Signal: m.Signal, SignalValue: m.SignalValue}.Encode(m.Name != "", m.Replace)
	return err
}
