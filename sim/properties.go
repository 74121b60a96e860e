package sim

import (
	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/sim/internal/actor"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
)

// Properties that package sim checks, beside those of package checker.
const (
	PropertyPlan        = "plan"                    // the plan asks for something that is not possible
	PropertyReach       = "reach"                   // a scenario did not reach a state that it is about
	PropertyExpectation = actor.PropertyExpectation // a scenario went otherwise than it says

	PropertyPanic        = stage.PropertyPanic        // the broker or a client panicked
	PropertySpin         = "spin"                     // the node took turns without end at one instant
	PropertyInvariant    = "invariant"                // machine.Check found an inconsistent state
	PropertyMemory       = actor.PropertyMemory       // something grew beyond its limit
	PropertyWork         = "work"                     // a turn of the node did more than its bound
	PropertyDurable      = "durable"                  // something was acknowledged before it was durable
	PropertyReplay       = "replay"                   // a restarted node came back to another state
	PropertyOffline      = "offline"                  // the files of the stopped node do not verify
	PropertyAvailability = actor.PropertyAvailability // the node exited or refused to run, and no fault explains it
	PropertyLiveness     = actor.PropertyLiveness     // clients or groups did not finish in time after the fault phase
	PropertyLate         = "late"                     // the node answered, delivered or ended something too late
	PropertyStop         = "stop"                     // a stop left something unanswered, or counted a failed attempt
	PropertyLeak         = "leak"                     // connections, rows or content outlast their clients and their retention

	PropertyLeaseCharge     = "charge-per-lease"           // a failed attempt was counted twice, without cause, or not at all
	PropertyMoves           = "fewest-moves"               // a change of members moved too many partitions, or left unequal shares
	PropertyNumbers         = actor.PropertyNumbers        // an answer to an operator differs from the model
	PropertyStrictOrder     = actor.PropertyStrictOrder    // the client library let a message overtake under StrictOrder
	PropertyWindow          = actor.PropertyWindow         // a repeat within the dedup window was not recognized
	PropertyPullLimits      = "pull-limits"                // a PULL was sent more than it asked for
	PropertyDeadLetterState = "dead-letter-state"          // a dead letter is live, redriven or purged against the model
	PropertyCreditKept      = actor.PropertyCreditKept     // a balance fell without a MSG, or a window by a refused CREDIT
	PropertyCreditReturned  = actor.PropertyCreditReturned // the client library kept the credit of a message that it had settled
	PropertyStaleDenial     = "stale-denial"               // a node denied a topic that existed from the question to the answer
	PropertyIdle            = "idle-work"                  // a node did not record what is durable, continue a checkpoint, keep log time, or redial a peer
	PropertyMemberKept      = "member-kept"                // a member was removed though its HEARTBEATs came in time
	PropertyRoundRobin      = "round-robin"                // a partition waited while PULL after PULL brought only another one
	PropertyRenewal         = actor.PropertyRenewal        // the client library did not renew the lease of a running handler
	PropertyRevokeWaits     = actor.PropertyRevokeWaits    // the client library confirmed a REVOKE beside a running handler
	PropertyMoveWaits       = "move-waits"                 // a partition was taken from a member with FINISH that renewed a lease in it
	PropertyResumed         = actor.PropertyResumed        // a member that resumed in time lost a delivery, or others waited needlessly
	PropertyAssignmentEpoch = "assignment-epoch"           // the owners of a group changed under the same epoch
	PropertyDueTime         = "due-time"                   // a failed attempt or a release set a due time that does not match the backoff
	PropertyLeftover        = "leftover"                   // the directory of a deleted topic stays

	PropertyDeadline      = "lease-deadline"         // a lease of a shared group expired before its deadline
	PropertyReceiverWaits = "receiver-waits"         // a receive waited, or ended empty, while a job was ready
	PropertyProbation     = "probation"              // a worker was slowed down without cause, or a broken one was not
	PropertyJobCounts     = "job-counts"             // the counts of a shared group differ from the model
	PropertyLookup        = checker.PropertyLookup   // the state of a single job differs from the model
	PropertyResult        = "result"                 // a job's result is not that of the ack that counted, or a wait ended early or late
	PropertyJobKept       = actor.PropertyJobKept    // a job ran again though its worker lived and could reach the broker
	PropertyRetryID       = "retry-id"               // a publish was refused for want of room for its retry id
	PropertyWorkerIdle    = actor.PropertyWorkerIdle // a worker was told that it is idle beside a job, or twice
	PropertyWorkAhead     = actor.PropertyWorkAhead  // a job that needs a free slot waited in a worker that works ahead
	PropertyPublishes     = actor.PropertyPublishes  // the client library broke a guarantee for publishing
	PropertyHandlers      = actor.PropertyHandlers   // the client library broke a guarantee for handlers

	PropertyAsAsked  = actor.PropertyAsAsked  // an op differs from what its client or operator has asked for
	PropertyAttempts = actor.PropertyAttempts // a job was charged an attempt that no handler has made

	PropertyPriority   = "priority"           // a job started while one of a higher priority could
	PropertyLimits     = actor.PropertyLimits // a job started or ran on beyond a limit of its group, or an extend was refused below it
	PropertyFairShare  = "fair-share"         // a key got more of the workers than fair allows
	PropertyStarvation = "starvation"         // new jobs, due jobs or those of a partition did not get their turn
	PropertyPaused     = "paused"             // a job started in a paused group
	PropertyLeaseKept  = "lease-kept"         // a lease ended otherwise than by its receipt, its deadline or an operator

	PropertyOwnAttempts = "own-attempts" // a job with its own attempts died sooner or later than by those
	PropertyOwnBackoff  = "own-backoff"  // a job with its own backoff was due at another time
	PropertyExpiry      = "expiry"       // a job had its first start after it had expired, or ended as too late though it was not

	PropertyNames       = "names"           // a name had two unstarted or two started jobs, or a job lost or kept its name wrongly
	PropertyOccurrences = "occurrence-once" // an occurrence of a schedule did not make exactly one job or count, or came at the wrong time

	PropertyStepKept      = actor.PropertyStepKept      // a saved step changed, or a stale receipt had an effect
	PropertyChildOnce     = actor.PropertyChildOnce     // a child was stored twice, or not at all
	PropertyChildCounts   = actor.PropertyChildCounts   // the counts of a set differ from the ends of its children
	PropertyWakeUp        = actor.PropertyWakeUp        // a job woke early, or stayed suspended though its condition held
	PropertySignalOnce    = actor.PropertySignalOnce    // a signal was lost, or taken twice or out of order
	PropertyTreeCancelled = actor.PropertyTreeCancelled // a cancel missed a child, or hit one of another parent
	PropertyBranchKept    = actor.PropertyBranchKept    // a told failure or winner changed, or an older worker got such a job
	PropertyStreamExact   = actor.PropertyStreamExact   // a reader of a stream lacks a chunk that counts, keeps a void one, or is not woken
	PropertyPlaceKept     = actor.PropertyPlaceKept     // a place, an order, a patch or a hold is wrong, or a checked job went unchecked
	PropertyCancelFinal   = actor.PropertyCancelFinal   // a retry or a redrive started a member of a cancelled tree
	PropertyTreeRetried   = actor.PropertyTreeRetried   // the retry of a workflow missed a dead child
	PropertyWorkflowFreed = actor.PropertyWorkflowFreed // state of a workflow was left in the end
	PropertyHookOnce      = actor.PropertyHookOnce      // an end got no hook, two, or one too early
	PropertyOneLiving     = actor.PropertyOneLiving     // a joined name had two living jobs
	PropertySignalKept    = actor.PropertySignalKept    // a publish or a restart lost or repeated a signal

	PropertyRefusal  = actor.PropertyRefusal // a worker's request was refused, or lost its content, for a cause that the run does not have
	PropertyAccount  = "tenant-account"      // on an idle node, a tenant's account differs from its files
	PropertyFollower = "topic-follower"      // a reader that follows a topic missed a message, or was woken late or in vain

	PropertyRetention = "retention"         // something was removed that had to stay
	PropertySpace     = actor.PropertySpace // data that retention may remove was kept
	PropertyBackup    = "backup"            // a backup is not whole or lacks something, or its pin stays
	PropertyJobID     = "job-id"            // an id names two jobs, or a restore has changed the id of a job

	PropertyJobHistory   = "job-history"   // the history of a job differs from what its clients did
	PropertyHistoryBytes = "history-bytes" // the histories stay above history_max_bytes

	PropertyAgreement  = "agreement"      // two nodes applied different entries, or derived different states from the same ones
	PropertyPromise    = "promise"        // a node voted, led or committed against a rule of replication
	PropertySameFiles  = "same-files"     // the segments of two nodes differ
	PropertyRepair     = "repair"         // a node keeps damage that another one could repair
	PropertyOneLeader  = "one-leader"     // an epoch was served twice
	PropertyLeaderHint = "leader-hint"    // a node that does not lead told a client that it does
	PropertyPreVote    = "pre-vote"       // a follower that hears its leader would vote for another node
	PropertyHandover   = "handover"       // a handover was given up before its time
	PropertyDeposed    = "deposed-leader" // a leader answered an operator from its own state, though its successor served
	PropertyFailover   = "failover"       // a majority was healthy for long, and none of its nodes served

	PropertyMembership   = "membership"    // a change of the membership broke a rule, or was confirmed before its commit
	PropertyStandby      = "standby"       // a node that is no voter got entries that it must not have, or a standby stayed behind
	PropertyStandbyLag   = "standby-lag"   // a standby lacked more than its lag said
	PropertySecondBroker = "second-broker" // a node with an empty or outdated directory began a history of its own
	PropertyShrink       = "forced-shrink" // a shrunk standby lost what it had, or did not forget the other nodes

	PropertySlowLeader   = "slow-leader"   // a leader stayed though its disk was much slower than those of both followers
	PropertyStableLeader = "stable-leader" // a node campaigned against a leader while all nodes were healthy

	PropertyProtocol      = actor.PropertyProtocol      // a client was sent something that the protocol does not allow
	PropertyRights        = actor.PropertyRights        // a user got an answer that its rights, tokens and quota do not explain
	PropertyCredit        = actor.PropertyCredit        // a client was sent more than its credit
	PropertyHeaders       = actor.PropertyHeaders       // headers or the text of a NACK did not arrive as they were sent
	PropertyLease         = "lease"                     // a message was delivered again before its lease was over
	PropertyBackoff       = actor.PropertyBackoff       // a message was delivered again before its backoff or delay was over
	PropertySettings      = "settings"                  // the node used another setting than the operator had set
	PropertyHandledOnce   = actor.PropertyHandledOnce   // the client library handed out a message again that was done
	PropertyTopicReplaced = actor.PropertyTopicReplaced // a client did not survive that its topic was deleted and created again
	PropertyStaleTopicID  = actor.PropertyStaleTopicID  // a message for a deleted topic was stored in the next one with its id
	PropertySuspectAlone  = actor.PropertySuspectAlone  // the client library handed out a suspect beside another message
)
