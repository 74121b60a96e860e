package sim

import (
	"encoding/binary"
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// checkVersion checks that every node could decode an entry that is written.
func checkVersion(w *world, e *op.Entry) {
	lowest := format.Newest
	for _, n := range w.nodes {
		lowest = min(lowest, n.binaryVersion())
	}
	if lowest == format.Newest {
		return
	}
	var o op.Op
	var older []byte
	version := uint8(0)
	err := e.Each(&o, func(int) error {
		o.Older = format.IsOlder(lowest)
		older, version = o.Append(older), max(version, o.Settings.Version)
		if o.Kind == op.KindSet || o.HasTail() {
			version = max(version, format.VersionOperable)
		}
		keepsOwners := o.Cause == op.CauseResumable || o.Kind == op.KindAssign && len(o.KeptPartitions()) > 0
		if o.Kind > op.KindDrop || o.Cause >= op.CauseFailedGroup || o.User != 0 || keepsOwners {
			version = max(version, format.VersionFourth)
		}
		if needsFifth(&o) {
			version = max(version, format.VersionFifth)
		}
		if needsSixth(&o) {
			version = max(version, format.VersionSixth)
		}
		if needsSeventh(&o) {
			version = max(version, format.VersionSeventh)
		}
		if needsEighth(&o) {
			version = max(version, format.VersionEighth)
		}
		if s, ok := settingsOf(&o).NewerThan(lowest); ok {
			version = max(version, s.Info().Since)
		}
		if len(o.Envelope) > 4 {
			version = max(version, o.Envelope[4])
		}
		return nil
	})
	if err != nil || version > lowest || !slices.Equal(older, e.Body) {
		w.Fail(PropertyAgreement, "entry %d has an op that a node on the older binary cannot read", e.Header.Number)
	}
}

// lastKindOfFourth is the highest kind of op that version 4 has.
const lastKindOfFourth = op.KindMove

// needsFifth reports whether an op has a kind, field or step of version 5.
func needsFifth(o *op.Op) bool {
	for i := 0; o.Kind == op.KindDeal && i < o.Steps(); i++ {
		if o.Step(i).Action >= op.ActionIndex {
			return true
		}
	}
	return o.Kind > lastKindOfFourth || o.HasExtension()
}

// fieldsOfFifth are the tags that an op's extension may have in version 5.
var fieldsOfFifth = []byte{1, 2, 3, 10, 11, 12, 16, 20, 21, 24}

// needsSixth reports whether an op has a kind, cause, field, option or step
// that version 5 lacks.
func needsSixth(o *op.Op) bool {
	for i := 0; o.Kind == op.KindDeal && i < o.Steps(); i++ {
		if s := o.Step(i); s.Action > op.ActionIndex || s.Retries != 0 {
			return true
		}
	}
	for _, tag := range extensionTags(o) {
		if !slices.Contains(fieldsOfFifth, tag) {
			return true
		}
	}
	if wire.Headers(o.Headers).HasOptions() {
		return true
	}
	return o.Kind > op.KindRetime || o.Cause > op.CauseHoles || o.Kind == op.KindNack && o.Reason >= op.NackDecline
}

// fieldsOfSixth are the tags that an op's extension may have in version 6.
var fieldsOfSixth = append([]byte{28}, fieldsOfFifth...)

// needsSeventh reports whether an op has a kind, cause, field, step or change
// of a workflow that version 6 lacks.
func needsSeventh(o *op.Op) bool {
	for i := 0; o.Kind == op.KindDeal && i < o.Steps(); i++ {
		if o.Step(i).Action > op.ActionTooLate {
			return true
		}
	}
	for _, tag := range extensionTags(o) {
		if !slices.Contains(fieldsOfSixth, tag) {
			return true
		}
	}
	if c := o.WorkflowChange(); c.Action > op.WorkflowRestore || c.Flags >= op.WorkflowHold || len(c.Value) > wire.MaxStepValue {
		return true
	}
	return o.Kind > op.KindWorkflow || o.Cause > op.CauseHoles || o.Kind == op.KindNack && o.Reason > op.NackDecline
}

// fieldsOfSeventh are the tags that an op's extension may have in version 7.
var fieldsOfSeventh = append([]byte{40}, fieldsOfSixth...)

// needsEighth reports whether an op has a kind, cause, field, step or change of
// a workflow that version 7 lacks.
func needsEighth(o *op.Op) bool {
	for i := 0; o.Kind == op.KindDeal && i < o.Steps(); i++ {
		if o.Step(i).Action > op.ActionPostpone {
			return true
		}
	}
	for _, tag := range extensionTags(o) {
		if !slices.Contains(fieldsOfSeventh, tag) {
			return true
		}
	}
	if c := o.WorkflowChange(); c.Action > op.WorkflowHook || c.Checked || c.DurationMillis != 0 {
		return true
	}
	if (o.Kind == op.KindCancel || o.Kind == op.KindRetry) && o.OnlyState() > wire.JobSuspended {
		return true
	}
	return o.Kind > op.KindHistory || o.Cause > op.CauseHoles || o.Kind == op.KindNack && o.Reason > op.NackDecline
}

// extensionTags returns the tags of the fields in an op's extension. It reads
// the bytes, so it also sees a field that nobody told the simulator about.
func extensionTags(o *op.Op) (tags []byte) {
	if !o.HasExtension() {
		return nil
	}
	const fixed = 5 // a tag and a length, before the extension and each field
	end := func(b []byte) int { return fixed + int(binary.BigEndian.Uint32(b[1:])) }
	encoded := o.Append(nil)
	for fields := encoded[fixed:end(encoded)]; len(fields) > 0; fields = fields[end(fields):] {
		tags = append(tags, fields[0])
	}
	return tags
}

// settingsOf returns the settings that an op changes.
func settingsOf(o *op.Op) op.Overrides {
	switch o.Kind {
	case op.KindSet:
		return o.Changes()
	case op.KindConfigure:
		return o.Configuration().Settings
	}
	return ""
}
