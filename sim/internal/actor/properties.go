package actor

// Properties that actors check. Package sim exports and explains them.
const (
	PropertyExpectation    = "expectation"
	PropertyMemory         = "memory"
	PropertyAvailability   = "availability"
	PropertyLiveness       = "liveness"
	PropertyStrictOrder    = "strict-order"
	PropertyWindow         = "dedup-window"
	PropertyCreditKept     = "credit-kept"
	PropertyCreditReturned = "credit-returned"
	PropertyRenewal        = "lease-renewed"
	PropertyRevokeWaits    = "revoke-waits"
	PropertyResumed        = "resumed"
	PropertyProtocol       = "protocol"
	PropertyRights         = "rights"
	PropertyCredit         = "credit"
	PropertyHeaders        = "headers"
	PropertyBackoff        = "backoff"
	PropertyHandledOnce    = "handled-once"
	PropertyTopicReplaced  = "topic-replaced"
	PropertyPublishes      = "library-publishes"
	PropertyHandlers       = "library-handlers"
	PropertyJobKept        = "job-kept"
	PropertyWorkerIdle     = "worker-idle"
	PropertyStaleTopicID   = "stale-topic-id"
	PropertySuspectAlone   = "suspect-alone"
)
