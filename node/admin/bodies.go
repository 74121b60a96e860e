package admin

import "github.com/mortarmq/mortarmq/wire/api"

// The bodies are defined in package api, which clients import too.
type (
	Broker         = api.Broker
	Content        = api.Content
	Damage         = api.Damage
	DeadLetter     = api.DeadLetter
	DeadLetters    = api.DeadLetters
	Error          = api.Error
	Explanation    = api.Explanation
	Group          = api.Group
	GroupPartition = api.GroupPartition
	GroupReset     = api.GroupReset
	Leader         = api.Leader
	List[T any]    = api.List[T]
	PartitionSeq   = api.PartitionSeq
	Peer           = api.Peer
	Purged         = api.Purged
	Record         = api.Record
	Redriven       = api.Redriven
	Result         = api.Result
	Tail           = api.Tail
	Topic          = api.Topic
	Uint64         = api.Uint64
)

// uint64s converts a list.
func uint64s[T ~uint64](list []T) []Uint64 {
	out := make([]Uint64, len(list))
	for i, n := range list {
		out[i] = Uint64(n)
	}
	return out
}
