//go:build linux || darwin

package compat

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// facts are what a script can rely on, each a line "subject: fact". They are
// worded so that an addition adds facts, and any other change takes one away: a
// column is a fact with its position, and a JSON key with its type.
type facts map[string]bool

func (f facts) add(subject, format string, args ...any) {
	f[subject+": "+fmt.Sprintf(format, args...)] = true
}

func (f facts) lines() []string { return slices.Sorted(maps.Keys(f)) }

// addAll adds a fact for each match of pattern in text, with its submatches as
// the arguments of format.
func (f facts) addAll(subject, text, pattern, format string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		var args []any
		for _, part := range match[1:] {
			args = append(args, part)
		}
		f.add(subject, format, args...)
	}
}

// addOutput adds the shape of what a command has printed or a route answered.
func (f facts) addOutput(subject, text string) {
	if !strings.HasPrefix(text, "{") {
		f.addRows(subject, text)
		return
	}
	for d := json.NewDecoder(strings.NewReader(text)); d.More(); {
		var v any
		if d.Decode(&v) != nil {
			return // the facts of the rest are missed
		}
		f.addJSON(subject, "", v)
	}
}

func (f facts) addJSON(subject, path string, v any) {
	switch v := v.(type) {
	case map[string]any:
		for key, value := range v {
			f.addJSON(subject, path+"."+key, value)
		}
	case []any:
		for _, value := range v {
			f.addJSON(subject, path+"[]", value)
		}
	case string:
		f.add(subject, "%s is a string", path)
	case float64:
		f.add(subject, "%s is a number", path)
	case bool:
		f.add(subject, "%s is a bool", path)
	}
}

// The kinds of field in a row. Words are names and results, which stay the same
// from run to run.
var (
	numberField = regexp.MustCompile(`^-?[0-9.]{1,20}$`)
	timeField   = regexp.MustCompile(`^\d{4}-\d\d-\d\dT`)
	wordField   = regexp.MustCompile(`^[a-z][a-z_=]{0,30}$`)
)

// addRows adds what stands at each position of tab-separated rows.
func (f facts) addRows(subject, text string) {
	for line := range strings.Lines(text) {
		for i, field := range strings.Split(strings.TrimSuffix(line, "\n"), "\t") {
			switch {
			case numberField.MatchString(field):
				f.add(subject, "field %d is a number", i+1)
			case timeField.MatchString(field):
				f.add(subject, "field %d is a time", i+1)
			case wordField.MatchString(field):
				f.add(subject, "field %d is %s", i+1, field)
			}
		}
	}
}

// addMetrics adds the names, types and labels of the broker's own metrics.
func (f facts) addMetrics(subject, text string) {
	f.addAll(subject, text, `(?m)^# TYPE (mortarmq_\w+) (\w+)`, "%s is a %s")
	for _, sample := range regexp.MustCompile(`(?m)^(mortarmq_\w+)\{(.*)\}`).FindAllStringSubmatch(text, -1) {
		f.addAll(subject, sample[2], `(\w+)="`, sample[1]+" has the label %s")
	}
}
