// Package reason tells refusals apart that share a code (errors.md, "Reasons").
//
// An error in JSON carries its reason. An ERR of the binary protocol has no
// room for one, and older brokers send none. There it follows from a phrase of
// the message, which released clients match too. So these phrases never change,
// and code elsewhere compares only reasons.
package reason

import (
	"strings"

	"github.com/mortarmq/mortarmq/wire"
)

// The reasons.
const (
	FormatVersion  = "format_version"   // the log's format is too old for the request
	Starting       = "starting"         // the broker serves in a moment
	OtherLeader    = "other_leader"     // the node names the leader, and does not relay to it
	AnswerTooLarge = "answer_too_large" // a repeat gets the same refusal
	GroupsMemory   = "groups_memory"    // this quota frees itself as messages are settled
	DeliveryEnded  = "delivery_ended"   // the message of the receipt still exists
	WorkflowLimit  = "workflow_limit"   // a limit of this one job; a repeat gets the same refusal
	WorkflowRoom   = "workflow_room"    // memory or disk is short for now
	NameTaken      = "name_taken"       // a retry needs its name, which a living job has
	JobEnded       = "job_ended"        // the job takes no more signals
	ChildrenFailed = "children_failed"  // a retry needs skip_failed
	FailureSaved   = "failure_saved"    // a retry needs from_step
	QuestionClosed = "question_closed"  // the question of this signal has its answer, or has timed out
	TokenExpired   = "token_expired"    // a renewed token may be accepted
	JWTRejected    = "jwt_rejected"     // the message says what is wrong with it
)

// The reasons for which a client must use another node.
const (
	NotMember      = "not_member"      // the node was removed, or has not joined
	CutOff         = "cut_off"         // the standby reaches no voter
	RetiredLineage = "retired_lineage" // the client rejects the node's lineage
)

// The reasons for which one publish may lack room while others are stored.
const (
	DelayedRoom    = "delayed_room"     // max_delayed
	DelayedKeyRoom = "delayed_key_room" // the same, and later jobs of its key must not overtake it
	IDRoom         = "id_room"          // max_message_ids
	NameRoom       = "name_room"        // the names of jobs
	CancelRoom     = "cancel_room"      // the ranges of cancelled jobs, which a replace adds to
	StoredRoom     = "stored_room"      // max_stored_bytes
)

// IsRoom reports whether a reason is one of those.
func IsRoom(reason string) bool {
	switch reason {
	case DelayedRoom, DelayedKeyRoom, IDRoom, NameRoom, CancelRoom, StoredRoom:
		return true
	}
	return false
}

var phrases = []struct {
	reason string
	code   wire.Code
	phrase string
}{
	{FormatVersion, wire.CodeMetadataReadOnly, "format version"},
	{FormatVersion, wire.CodeUnsupportedVersion, "format version"},
	{FormatVersion, wire.CodeMalformedPayload, "a workflow has an unknown action"}, // from an older leader
	{Starting, wire.CodeMetadataReadOnly, "starting"},
	{OtherLeader, wire.CodeStaleLeaderEpoch, "leader="},
	{TokenExpired, wire.CodeAuthFailed, "token expired"},
	{JWTRejected, wire.CodeAuthFailed, "the JWT"},
	{NotMember, wire.CodeStaleLeaderEpoch, "not a member of the cluster"},
	{NotMember, wire.CodeBackpressure, "not a member of the cluster"}, // in place of CONNECT's OK
	{CutOff, wire.CodeStaleLeaderEpoch, "cannot reach any voter"},
	{RetiredLineage, wire.CodeStaleLeaderEpoch, "a promotion has retired"},
	{AnswerTooLarge, wire.CodeBackpressure, "the answer is larger"},
	{DelayedKeyRoom, wire.CodeQuotaExceeded, "delay_holds_key"}, // its message has the next phrase too
	{DelayedRoom, wire.CodeQuotaExceeded, "max_delayed is reached"},
	{IDRoom, wire.CodeQuotaExceeded, "raise max_message_ids"},
	{NameRoom, wire.CodeQuotaExceeded, "jobs with a name"},
	{CancelRoom, wire.CodeQuotaExceeded, "scattered jobs are cancelled"},
	{StoredRoom, wire.CodeQuotaExceeded, "max_stored_bytes is reached"},
	{GroupsMemory, wire.CodeQuotaExceeded, "groups_max_bytes is used up"},
	{DeliveryEnded, wire.CodeUnknownDelivery, "has ended"},
	{WorkflowLimit, wire.CodeQuotaExceeded, "a workflow has at most"},
	{WorkflowRoom, wire.CodeQuotaExceeded, "no room for more workflow state"},
	{WorkflowLimit, wire.CodeMutationNotPackable, "a workflow has at most"}, // the signal of a publish
	{WorkflowRoom, wire.CodeMutationNotPackable, "no room for more workflow state"},
	{NameTaken, wire.CodeGroupExistsMismatch, "cannot take its name back"},
	{JobEnded, wire.CodeUnknownJob, "takes no signal"},
	{ChildrenFailed, wire.CodeGroupExistsMismatch, "cannot be redriven"},
	{FailureSaved, wire.CodeGroupExistsMismatch, "a failure that is saved"},
	{QuestionClosed, wire.CodeGroupExistsMismatch, "question is closed"},
	{QuestionClosed, wire.CodeMutationNotPackable, "question is closed"}, // the signal of a publish
}

// Of returns the reason of a refusal, or "" if its code says all.
func Of(code wire.Code, message string) string {
	for _, p := range phrases {
		if p.code == code && strings.Contains(message, p.phrase) {
			return p.reason
		}
	}
	return ""
}
