// Goal: the registry in code equals the published one, in every column.
package wire

import (
	"fmt"
	"strings"
	"testing"
)

// publishedCodes is the table of errors.md as it was published: code, name,
// close, outcome, retry, advice. It is a copy and not generated, because a
// published code never changes.
const publishedCodes = `
0001 | BAD_LENGTH | yes | no | - | fix the client
0002 | UNKNOWN_OP | yes | no | - | upgrade the client
0003 | MALFORMED_PAYLOAD | yes | no | - | fix the client
0004 | UNSUPPORTED_VERSION | yes | no | - | upgrade the client; the message names the supported versions
0005 | NOT_AUTHENTICATED | yes | no | - | send CONNECT first
0006 | AUTH_FAILED | yes | no | - | check the token
0007 | AUTH_TIMEOUT | yes | no | - | send CONNECT within 10 s
0008 | UNKNOWN_TOPIC | no | no | - | declare the topic first
0009 | UNKNOWN_PARTITION | no | no | - | fix the client
000A | INTERNAL | no | ? | - | report it with the diagnostic id in the message
000B | INVALID_TOPIC | no | no | - | fix the name; the message says what is wrong with it
000C | NOT_PERMITTED | no | no | - | ask the operator for the right
0010 | SEQ_GAP | no | no | - | publish the missing messages first, or use a new producer_id
0011 | SEQ_EXPIRED | no | no | - | use a new producer_id: this sequence is older than the deduplication window
0012 | PRODUCER_EPOCH_STALE | no | no | l | find the leader again
0013 | PRODUCER_SEQ_INVALID | no | no | - | fix the client
0020 | STALE_GENERATION | no | no | r | wait for the NOTICE, then continue with the new epochs
0021 | NOT_OWNER | no | no | r | stop working on that partition
0022 | STALE_OWNER | no | no | r | drop the delivery: another member has it now
0023 | UNKNOWN_DELIVERY | no | no | c | nothing: the delivery was already settled or given back
0024 | GROUP_MEMBER_LIMIT | no | no | - | use fewer consumers: a group has at most 1024 members
0025 | GROUP_ASSIGNMENT_LIMIT | no | no | - | open another connection: one has at most 64 subscriptions
0026 | UNKNOWN_MEMBER | no | no | r | join again
0027 | MAX_WAITING_PULLS | no | no | b | wait for the answers to earlier PULLs
0028 | JOB_CANCELLED | no | no | - | the job is cancelled: stop working on it and give it back; its lease was extended for that
0029 | UNKNOWN_JOB | no | no | - | pass the id that came with the publish or the delivery, and name its queue
0030 | DLQ_PATH_OVERFLOW | no | no, except that the dead letter itself is settled | - | a dead letter failed again: it stays in quarantine until an operator decides
0031 | DLQ_UNAVAILABLE | no | no | b | try again later: the message stays in its topic
2001 | TOPIC_EXISTS_MISMATCH | no | no | - | the topic exists with another partition count: use that one, or another name
2002 | GROUP_EXISTS_MISMATCH | no | no | - | the group reads another topic: use another group name
2003 | METADATA_READ_ONLY | no | no | b | try again later: a failover or a quarantine is in progress
2004 | METADATA_QUARANTINED | no | no | - | an operator must repair the metadata (runbook RB-2)
2005 | UNKNOWN_GROUP | no | no | - | create the group: send SUB without MUST_EXIST
2006 | MUTATION_FENCED | no | no | l | send the change again, to the new leader
2007 | MUTATION_NOT_PACKABLE | no | no | - | the change does not fit one metadata record: make it smaller
2008 | UNKNOWN_SCHEDULE | no | no | - | the queue has no schedule with that name
4001 | BACKPRESSURE | no | no | b | back off
4002 | QUOTA_EXCEEDED | no | no | b | slow down
4003 | RATE_LIMITED | no | no | b | back off
4004 | STORAGE_HIGH_WATERMARK | no | no | b | the disk is nearly full: free some space; consumers are not affected
4005 | MESSAGE_EXCEEDS_CREDIT | no | no | - | raise credit_bytes: the next message is larger than the credit window
4006 | NO_CREDIT | no | no | c | send CREDIT; this is flow control, not an error
4007 | SLOW_CONSUMER | yes | ? | r | read faster, then reconnect
6001 | QUORUM_LOST | no | ? | l | the majority was lost during the write: repeat it, a publish with the same producer_seq
6002 | READ_ONLY_DEGRADED | no | no | b | try again later: nothing was written
6003 | IN_SYNC_REPLICAS_NOT_ENOUGH | no | no | b | repair a follower
6004 | FOLLOWER_LAG | no | no | - | a warning (logs, '/stats'), never an answer to a request
6005 | STALE_LEADER_EPOCH | no | no | l | this node does not lead; the text names the leader
6006 | LEASE_EXPIRED | no | no | l | find the leader again: this one has lost contact with its majority
6007 | CATCHUP_REQUIRED | no | no | b | peer plane: the follower must catch up first
6008 | LOG_GAP | no | no | b | peer plane: an append does not continue the log
6009 | DIVERGENT_COMMITTED | no | no | - | committed entries differ: the node sets its data aside until an operator decides
600A | QUORUM_RECOVERED | no | no | - | an event (logs, '/stats'), never an answer to a request
600B | UNCLEAN_ELECTION_REJECTED | no | no | - | restore more nodes: an election without a majority of intact logs could lose data
600C | ELECTION_TIMEOUT | no | no | b | try again: no leader was found in time
`

func TestCodesArePublished(t *testing.T) {
	// Goal: there are exactly 55 codes, ordered, with the published columns.
	close := map[bool]string{true: "yes", false: "no"}
	outcome := map[Outcome]string{OutcomeNo: "no", OutcomeUnknown: "?"}
	retry := map[Retry]string{RetryNever: "-", RetryBackoff: "b", RetryLeader: "l", RetryRejoin: "r", RetryContinue: "c"}
	want := strings.Split(strings.TrimSpace(publishedCodes), "\n")
	got := Codes()
	if len(got) != 55 || len(want) != 55 {
		t.Fatalf("%d codes, %d published, want 55", len(got), len(want))
	}
	for i, c := range got {
		row := fmt.Sprintf("%04X | %s | %s | %s | %s | %s",
			uint16(c.Code), c.Name, close[c.Close], outcome[c.Outcome], retry[c.Retry], c.Advice)
		// One published outcome has an exception. It is "no" for the request
		// that is answered with the code.
		published := strings.Replace(want[i], "| no, except that the dead letter itself is settled |", "| no |", 1)
		if strings.ReplaceAll(row, "`", "'") != published {
			t.Errorf("\n got %s\nwant %s", row, published)
		}
		if i > 0 && got[i-1].Code >= c.Code {
			t.Errorf("%v does not rise above %v", c.Code, got[i-1].Code)
		}
		info, ok := c.Code.Info()
		if !ok || info != c || c.Code.String() != c.Name {
			t.Errorf("%v: Info and String do not find its row", c.Code)
		}
	}
}

func TestCodesUnknown(t *testing.T) {
	// Goal: unregistered numbers are kept and shown as numbers, and only the
	// four segments have codes.
	known := 0
	for n := range 1 << 16 {
		c := Code(n)
		info, ok := c.Info()
		if ok {
			known++
			if seg := n >> 12; seg != 0 && seg != 2 && seg != 4 && seg != 6 {
				t.Errorf("%v lies in a reserved segment", c)
			}
			continue
		}
		want := fmt.Sprintf("CODE_%04X", n)
		if n == 0 {
			want = "OK"
		}
		if c.String() != want || info.Code != c || info.Name != "" {
			t.Fatalf("%d: %q, want %q", n, c.String(), want)
		}
	}
	if known != 55 {
		t.Fatalf("%d codes have a row, want 55", known)
	}
}

func TestCodesSliceIsTheCallers(t *testing.T) {
	// Goal: changing the result of Codes does not change the registry.
	Codes()[0].Name = "X"
	if CodeBadLength.String() != "BAD_LENGTH" {
		t.Fatal("the registry was changed")
	}
}

func TestCodeOf(t *testing.T) {
	// Goal: CodeOf returns the code of errors of this package, and CodeInternal
	// for others.
	if c := CodeOf(nil); c != CodeOK {
		t.Error(c)
	}
	if c := CodeOf(errFrameOp); c != CodeUnknownOp {
		t.Error(c)
	}
	if c := CodeOf(fmt.Errorf("foreign")); c != CodeInternal {
		t.Error(c)
	}
	if s := errPingTail.Error(); s != "MALFORMED_PAYLOAD: PING has a payload" {
		t.Error(s)
	}
}
