// Package core is the logic of a MortarMQ client as a deterministic state
// machine: connections, the search for the leader, retries, batches, idempotent
// publishing, group membership, deliveries and credit.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// It starts no goroutine, reads no clock and does no input or output. A driver
// calls Core.Turn with what has happened and executes the effects: package
// client does in production, and the simulator in a run. The same inputs at the
// same instants give the same effects, byte for byte.
//
// # Parts
//
// A Core hands inputs and frames to its parts, and lets them send at the end of
// each turn.
//
//	connection         the connection to the node that leads: dialing, writing, matching answers
//	leaderDiscovery    asks other nodes who leads while that one is silent
//	directory          topic names and their ids; DECLARE requests
//	publisher          producers
//	producerPartition  the queue of a producer for one partition: sequences, repeats
//	subscriber         consumers, and what they share
//	consumer           a subscription and its memberships: joining, heartbeats, leaving
//	consumerPartition  the ownership of one partition, and its deliveries
//	replyQueue         ACK, NACK and CONTROL_ACK, and their repeats
//	credit, puller     how much the broker may send, and the requests for it
//	receiver, receive  requests for messages of shared groups, and their repeats
//	settler            ack, nack and extend of receipts, and their repeats
//	worker, leasedJob  slots, renewals and suspects of a worker
//
// # The life of a publish
//
// An InputPublish names a producer, a key and a value. Key and value are
// borrowed until the outcome. The message goes to the partition that the input
// names, else to the one that its key hashes to (wire.Partition), else to the
// partitions round-robin. There it joins the producer's queue for that
// partition. Queues send from their head while the connection has room, and
// everything that is sent in one turn leaves in one write. A message gets the
// next producer_seq of its queue when it is first sent, and keeps it.
//
//   - An OK is the end.
//   - A refusal that the error registry says to repeat restarts the queue. The
//     broker refuses what was sent behind the refused message as SEQ_GAP. When
//     the last answer has come, and after a backoff, the queue sends again from
//     its head: in order, under the same sequences, and at first one message at
//     a time.
//   - The end of the connection restarts every queue in the same way. From then
//     on its unanswered messages are uncertain: they may have been committed.
//     An OK ends the doubt.
//   - A refusal for good is an outcome. Its sequence will never be used, so the
//     queue continues under a new producer_id. Messages behind it get new
//     sequences once the broker has said that it has none of them.
//   - So is a refusal for lack of room, such as at max_delayed, if the message
//     has a Batch. It gives way to those behind it.
//
// # The life of a topic name
//
// Applications use names, and ids are valid for one broker's data. The broker
// names its data in CONNECT's OK (SERVER_INFO). On every new connection each
// name in use is looked up before anything is published or subscribed under it,
// and once more when its id is refused as UNKNOWN_TOPIC. If the look-up finds
//
//   - the same id, everything continues;
//   - another id, or the same one in other data, producers start over, with
//     another producer_id and sequences from 1, and consumers join again. What
//     was in flight then is Unknown (ReasonReplaced) and is not repeated. What
//     was not sent goes to the topic that has the name now;
//   - nothing, it is repeated with growing pauses for 5 s, because the topic
//     may be about to be created again. Publishes wait for as long. After that
//     they fail with UNKNOWN_TOPIC, and consumers end. Later publishes fail
//     after one look-up. The topic is created only if the data are other ones
//     than before.
//
// # The life of a delivery
//
// A consumer joins its group (SUB), is assigned partitions (NOTICE), and keeps
// up to two PULLs waiting at the broker while it has credit. A PULL asks for no
// more messages than the handlers can begin in a third of a lease, by the time
// that they have taken so far. A MSG is copied and queued at its partition. It
// is handed to the application (Effects.Deliveries) when a handler is free, or
// will be within a few milliseconds.
//
// InputSettle settles it: ACK and NACK are sent in the order of those inputs,
// without waiting for each other, and are repeated where the registry says so.
// Credit is given back for every MSG that this side is done with, in batches.
//
// The leases of what waits and of what handlers work on are renewed when a
// third is over (ConsumerOptions.NoRenew and HandlerMax limit the latter).
// Where leases are so short that this would take many renewals, the consumer
// asks for less credit.
//
// A message may come again while a handler works on it. No second handler
// starts, and the result of the first settles the newest delivery. If the
// ownership has ended meanwhile, an ACK is kept for the redelivery; after any
// other result the redelivery is handled. Messages whose ACK failed or was
// never answered are remembered (16 384 in all, for 10 minutes) and
// acknowledged when they come again.
//
// The broker shares the credit among the partitions of a consumer
// (SHARE_CREDIT), so those whose handlers are slow leave some to the others.
// What may be a poison message is handled alone (consumer_suspect.go). A
// message that is larger than the credit limit raises the limit for itself
// (consumer_credit.go). When the broker answers a PULL with INTERNAL, because
// it cannot read what is next, the consumer reports it (EventConsumerTrouble)
// and goes on to PULL, with pauses.
//
// A REVOKE or a stop releases what waits and what a PULL in flight still
// brings. It is confirmed when everything that was handed out is settled and
// answered. The end of the connection or of the membership drops everything:
// what was handed out is not reported to the broker any more, and the messages
// come again. With ConsumerOptions.ResumeWithin, partitions with work under way
// are suspended instead, and go on under the next leader (consumer_resume.go).
//
// # The life of a job
//
// A shared group has no membership, so nothing of it ends with a connection. A
// receive waits at the broker until a message is ready, or until this side
// cancels it at the end of its wait. After a lost connection or a transient
// refusal it is repeated under the same id, and gets the same receipts. One
// that is given up while its outcome is unknown is repeated for no messages,
// and what comes is released unseen.
//
// Settlements of receipts are pipelined, and repeated over connections in their
// order. If a repeat is refused and an earlier sending may have had its effect,
// the outcome is unknown.
//
// A worker asks for as many jobs as it has free slots, and renews each lease
// when a third is over, whether or not the last renewal has its answer. Only a
// refusal of that ends a job early (EventJobLost). A stop releases what has not
// begun, and waits for the handlers and then for the broker's answers. While
// receives wait or jobs are held, a probe every 2 s shows a leader that is
// silent or deposed.
//
// # Invariants
//
//	C1  Every accepted publish has exactly one outcome.
//	C2  In a producerPartition, the sequences of one producer_id are first
//	    sent in rising order without holes, and a sequence carries a second
//	    message only if the broker has refused every sending of the first.
//	C3  A message that may have been committed is never sent under another
//	    producer_id or sequence.
//	C4  An outcome without an error was answered OK. One with an error that is
//	    not Unknown certainly had no effect.
//	C5  An OK or ERR answers the oldest unanswered request. If it names
//	    another op, the connection ends.
//	C6  Unanswered requests and their bytes stay within the protocol's limits
//	    for pipelining. Other requests cannot use up the room of renewals.
//	C7  No ACK, NACK or PROGRESS of a partition follows the confirmation of
//	    its REVOKE.
//	C8  Of one partition, at most ConsumerOptions.HandOut deliveries are with
//	    the application, over all memberships.
//	C9  The credit balance never falls below zero, and only what was received
//	    is given back.
//	C10 Nothing follows EventClosed.
//	C11 A publish is sent only under the id that this connection's broker told
//	    for the name that the application gave.
//	C12 No message is handed out that another handler of this client works on,
//	    or that a handler was done with and for which there is no OK.
//	C13 With a broker that answers SERVER_INFO, a delivery with attempt > 1 is
//	    handed out after the OK of its WORKING. A suspect is handed out while
//	    nothing else of its consumer is with the application or unanswered,
//	    except what is being repeated or with a handler that is stuck.
//	C14 Every receive has one outcome. Its jobs are those of one sending that
//	    has ended, and no job of a receive that was given up is handed out.
//	C15 Settlements of one receipt take effect in their order.
//	C16 A worker runs at most Slots jobs, and holds or asks for at most
//	    Slots + Prefetch that have no result yet. With WorkAhead, its window
//	    takes the place of Prefetch.
//	C17 A worker hands out no message that its handler works on, or whose ack
//	    or reject is unanswered.
//	C18 A suspect is handed out while its worker holds nothing else and has no
//	    receive, except handlers that are stuck, and has the turn of its
//	    process.
//	C19 With WorkAhead, a job that is no suspect waits for a slot only if it
//	    has MayWait, and for at most aheadWaitMax.
//	C20 No two jobs that a worker has handed out have the same delivery id, nor
//	    two deliveries of a consumer's partition.
//
// # What it does not do
//
//   - It does not bound what is queued for publishing. The caller does, because
//     only a caller can be made to wait.
//   - It knows no handlers, contexts or deadlines of the application.
//     InputCancel ends a publish early.
//   - It never guesses: what cannot be known is reported as Unknown.
//   - With a broker that does not answer SERVER_INFO it uses the lease of the
//     options, and neither look-ups nor WORKING.
package core
