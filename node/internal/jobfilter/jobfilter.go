// Package jobfilter decides which jobs a list, a search, a retry or a cancel
// selects. It judges the events of a job: those of its history, or one that is
// made from its present state. It reads nothing itself.
package jobfilter

import (
	"bytes"
	"strings"

	"github.com/mortarmq/mortarmq/internal/errorline"
	"github.com/mortarmq/mortarmq/node/internal/history"
	"github.com/mortarmq/mortarmq/wire"
)

// Filter selects the jobs that meet all of its conditions. A zero field is no
// condition.
type Filter struct {
	Task, Key, Name, Worker, Version string // each as a whole

	Text Text // in value, key, name, task or an error
	// IgnoresSpaces also finds a Text that is JSON with other spaces. Only a
	// search sets it, because a cancel must take no more than it was told to.
	IgnoresSpaces bool
	// Error is a part of an error outside of its stack frames, or what
	// errorline.Group makes of one.
	Error Text
	// Parent is compared by its place alone, because events have no ids.
	Parent wire.JobID

	Since, Until uint64 // Unix ms, both included
}

// Conditions is a set of the conditions of a Filter.
type Conditions uint8

// The conditions. Those that fewer jobs tend to meet come first.
const (
	ByName Conditions = 1 << iota
	ByParent
	ByKey
	ByText
	ByError
	ByWorker
	ByVersion
	ByTask
)

// OfRuns has the conditions that only a run can meet.
const OfRuns = ByError | ByWorker | ByVersion

func (c Conditions) when(holds bool) Conditions {
	if holds {
		return c
	}
	return 0
}

// Rarest returns the first condition of the set.
func (c Conditions) Rarest() Conditions { return c & -c }

// Conditions returns those that are set.
func (f *Filter) Conditions() Conditions {
	return ByName.when(f.Name != "") | ByParent.when(f.Parent.Sequence != 0) | ByKey.when(f.Key != "") |
		ByText.when(f.Text != "") | ByError.when(f.Error != "") |
		ByWorker.when(f.Worker != "") | ByVersion.when(f.Version != "") | ByTask.when(f.Task != "")
}

// Met returns which of some conditions an event meets.
func (f *Filter) Met(e *history.Event, of Conditions) Conditions {
	met := ByTask.when(string(e.Task) == f.Task)
	if j := &e.Job; e.Parts&history.HasJob != 0 {
		met |= ByName.when(string(j.Name) == f.Name) | ByKey.when(string(j.Key) == f.Key)
		met |= ByParent.when(uint64(j.Parent.Sequence) == f.Parent.Sequence && uint16(j.Parent.Partition) == f.Parent.Partition)
		if of&ByText != 0 {
			met |= ByText.when(f.hasTextInJSON(j.Value) || f.Text.In(j.Key) || f.Text.In(j.Name) || f.Text.In(e.Task))
		}
	}
	if r := &e.Run; e.Parts&history.HasRun != 0 {
		met |= ByWorker.when(string(r.Worker) == f.Worker) | ByVersion.when(string(r.Version) == f.Version)
		met |= ByText.when(of&ByText != 0 && f.Text.In(r.Error))
		met |= ByError.when(of&ByError != 0 && f.hasError(r.Error))
	}
	return met & of
}

// MetByStatus returns the conditions that a value of a workflow's status meets.
func (f *Filter) MetByStatus(value []byte) Conditions {
	return ByText.when(f.Text != "" && f.hasTextInJSON(value))
}

// MetByFailure returns those that a step's failure meets.
func (f *Filter) MetByFailure(text []byte) Conditions {
	return ByText.when(f.Text != "" && f.Text.In(text)) | ByError.when(f.Error != "" && f.hasError(text))
}

func (f *Filter) hasTextInJSON(b []byte) bool {
	return f.Text.InJSON(b) || f.IgnoresSpaces && f.Text.inRespaced(b)
}

func (f *Filter) hasError(text []byte) bool {
	if f.Error.In(text) && f.Error.In([]byte(errorline.WithoutFrames(string(text)))) {
		return true
	}
	// A summary takes long, and most errors lack even its first word.
	word, _, _ := strings.Cut(string(f.Error), " ")
	word, _, _ = strings.Cut(word, "#")
	if len(text) == 0 || !Text(word).In(text) {
		return false
	}
	summary := errorline.Summary(string(text))
	return summary == string(f.Error) || errorline.Group(summary) == string(f.Error)
}

// MayBeParent reports whether an id has the place of Parent. A job from before
// a restore has two ids, which only its queue can tell from those of others.
func (f *Filter) MayBeParent(text string) (wire.JobID, bool) {
	id, err := wire.ParseJobID(text)
	return id, err == nil && id.Partition == f.Parent.Partition && id.Sequence == f.Parent.Sequence
}

// HasTime reports whether a time in Unix ms is selected.
func (f *Filter) HasTime(ms uint64) bool { return ms >= f.Since && (f.Until == 0 || ms <= f.Until) }

// MayMeet reports whether encoded events may meet one condition. That is much
// faster than to decode them.
func (f *Filter) MayMeet(encoded []byte, c Conditions) bool {
	switch c {
	case ByName:
		return bytes.Contains(encoded, []byte(f.Name))
	case ByKey:
		return bytes.Contains(encoded, []byte(f.Key))
	case ByText:
		return f.hasTextInJSON(encoded)
	default:
		return true
	}
}
