package tenants

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Level says how far a tenant is beyond its quota. Each level also stops what
// the lower ones stop.
type Level uint8

// The levels.
const (
	Open        Level = iota
	NoPublishes       // the quota is reached
	NoChildren        // half of the margin is used; the rest lets the children run
	JobsWait          // the margin is used up; only work that has already run is stored
	Closed            // the allowance for that work is used up too
)

const (
	// The margin is this part of the quota.
	marginShare = 4
	// The allowance is as large as the margin, and at least allowanceMin.
	allowanceMin = 32 << 20
)

// bytes is an amount of records.
type bytes struct {
	messages int64 // running them frees these
	output   int64 // running them adds these: steps, results, chunks, history and dead letters
}

func bytesIn(id op.TopicID, part op.PartitionID, n int64) bytes {
	if id.IsTwin() || part >= op.ResultsPartition {
		return bytes{output: n}
	}
	return bytes{messages: n}
}

func (b bytes) plus(c bytes) bytes  { return bytes{b.messages + c.messages, b.output + c.output} }
func (b bytes) minus(c bytes) bytes { return bytes{b.messages - c.messages, b.output - c.output} }
func (b bytes) total() int64        { return b.messages + b.output }

// tenant is the account of one user with a quota.
type tenant struct {
	user     *access.User
	stored   bytes
	proposed bytes
	// late is what was appended since the margin was used up. A fixed ceiling
	// would lose the running steps of a tenant whose quota has been lowered.
	late int64
}

func (t *tenant) hasQuotaOf(u *access.User) bool {
	return t.user.Name == u.Name && t.quota() == u.Storage.MaxBytes && slices.Equal(t.user.Storage.Topics, u.Storage.Topics)
}

func (t *tenant) quota() int64  { return t.user.Storage.MaxBytes }
func (t *tenant) margin() int64 { return max(1, t.quota()/marginShare) }

// isBeyondMargin counts messages only up to the quota, so that a backlog of any
// size leaves its jobs the whole margin to run in.
func (t *tenant) isBeyondMargin(b bytes) bool {
	return min(b.messages, t.quota())+b.output-t.quota() >= t.margin()
}

func (t *tenant) level(leastAllowance int64) Level {
	all := t.stored.plus(t.proposed)
	switch excess := all.total() - t.quota(); {
	case excess < 0:
		return Open
	case excess < t.margin()/2:
		return NoPublishes
	case !t.isBeyondMargin(all):
		return NoChildren
	case min(t.late+t.proposed.total(), excess-t.margin()) < max(t.margin(), leastAllowance):
		return JobsWait
	}
	return Closed
}

func (t *tenant) describe(leastAllowance int64) api.Tenant {
	state := api.TenantOK
	if level := t.level(leastAllowance); level >= JobsWait {
		state = api.TenantJobsWait
	} else if level >= NoPublishes {
		state = api.TenantFull
	}
	return api.Tenant{User: t.user.Name, StoredBytes: t.stored.total(), MessageBytes: t.stored.messages, MaxStoredBytes: t.quota(), State: state}
}
