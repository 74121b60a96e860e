package task

import (
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/mortarmq/mortarmq/client/task/internal/fingerprint"
	"github.com/mortarmq/mortarmq/client/task/internal/roundtrip"
)

// recordType returns facts.Type for RuleStableValues, and notes the fields.
func (r *run) recordType(t reflect.Type) string {
	if !r.rules.has(RuleStableValues) {
		return ""
	}
	fields := fingerprint.FieldsOf(t)
	if fields.Digest != "" {
		r.facts.note(fieldsNote+fields.Digest, fields.JSON)
	}
	return fields.Digest
}

// findRename describes how t has changed since its facts.Type was recorded. It
// returns "" unless t has both lost a field and gained one.
func (r *run) findRename(recorded string, t reflect.Type) string {
	if recorded == "" || !r.rules.has(RuleStableValues) || fingerprint.FieldsOf(t).Digest == recorded {
		return ""
	}
	return fingerprint.FieldsOf(t).FindRename(r.facts.stored[fieldsNote+recorded])
}

// verifyType holds the job if a renamed field would come back empty.
func (r *run) verifyType(step, recorded string, t reflect.Type) error {
	rename := r.findRename(recorded, t)
	if rename == "" {
		return nil
	}
	what := "its arguments"
	if step != argumentsStep {
		what = fmt.Sprintf("the value of %q", step)
	}
	return r.mismatch(step, fmt.Sprintf("the type of %s %s", what, rename),
		"Keep the old name in the field's json tag, or keep the old field until these workflows have ended.")
}

// verifyReceived is verifyType for a value that another program has written: a
// signal, a child's result or the arguments. The type that first read it
// counts. expected is the facts.Type with which the job began to wait for it.
func (r *run) verifyReceived(kind, step, expected string, text func() []byte, t reflect.Type) error {
	if !r.rules.has(RuleStableValues) {
		return nil
	}
	if note := r.facts.stored[kind+step]; note != nil {
		if string(note) == typeNote(fingerprint.FieldsOf(t).Digest) {
			return nil
		}
		var first facts
		_ = json.Unmarshal(note, &first) // as in parseFacts
		return r.verifyType(step, first.Type, t)
	}
	// The writer may have had either type, so only here the value has a say.
	if r.findRename(expected, t) != "" {
		losses, _ := roundtrip.Unmarshal(text(), reflect.New(t).Interface()) // the caller gets that error itself
		if len(losses) > 0 && losses[0].IsUnknownField {
			return r.verifyType(step, expected, t)
		}
	}
	if digest := r.recordType(t); digest != "" {
		r.facts.note(kind+step, json.RawMessage(typeNote(digest)))
	}
	return nil
}

func typeNote(digest string) string { return `{"type":"` + digest + `"}` }

// verifyArguments precedes the task's function. r may be nil.
func (r *run) verifyArguments(t reflect.Type) error {
	if r == nil {
		return nil
	}
	return r.verifyReceived(argumentsNote, argumentsStep, "", func() []byte { return r.args }, t)
}
