package api

import "encoding/json"

// The kinds of topics and of groups. A topic is a queue if it has a default
// group, and otherwise a log. A default group has the kind KindQueue and an
// empty name: its topic identifies it.
const (
	KindLog         = "log"
	KindQueue       = "queue"
	KindShared      = "shared"
	KindPartitioned = "partitioned"
)

// OrderKey is the order of a shared group that handles the messages of a key
// one after the other.
const OrderKey = "key"

// SettingValues are settings by name, as text. In JSON a value may also be a
// number, true or false.
type SettingValues map[string]string

// UnmarshalJSON keeps what is not a string as it was written. So a large number
// is not rounded, and whoever parses a value names what is wrong with it.
func (s *SettingValues) UnmarshalJSON(b []byte) error {
	var raw map[string]json.RawMessage
	if err := json.Unmarshal(b, &raw); err != nil || raw == nil {
		return err
	}
	*s = make(SettingValues, len(raw))
	for name, value := range raw {
		text := string(value)
		_ = json.Unmarshal(value, &text) // it changes only for a string
		(*s)[name] = text
	}
	return nil
}

// TopicSpec is the body of PUT /v1/topics/{name}.
type TopicSpec struct {
	// Queue gives the topic a default group. Order is "" or OrderKey, and needs
	// Queue.
	Queue bool   `json:"queue,omitempty"`
	Order string `json:"order,omitempty"`
	// Partitions is by default 1 for a queue, and otherwise the broker's.
	Partitions uint16 `json:"partitions,omitempty"`
	// Settings are written as on the command line, such as
	// {"delivery_lease_ms": "5s"}.
	Settings   SettingValues     `json:"settings,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
	// DeadLetterTopic gets the dead letters in place of the .dlq topic.
	DeadLetterTopic string `json:"dead_letter_topic,omitempty"`
}

// TopicChange is the body of PATCH /v1/topics/{name}. What it leaves out stays.
type TopicChange struct {
	// Settings are as in TopicSpec. The value "default" removes one.
	Settings SettingValues `json:"settings,omitempty"`
	// An attribute whose value is null is removed.
	Attributes map[string]*string `json:"attributes,omitempty"`
	// With an empty DeadLetterTopic, dead letters go to the .dlq topic again.
	DeadLetterTopic *string `json:"dead_letter_topic,omitempty"`
}

// Backlog splits the unsettled messages of a group by what they wait for.
type Backlog struct {
	Ready    uint64 `json:"ready"`
	InFlight uint64 `json:"in_flight"`
	// Delayed messages wait for their delay, and in a shared group also for
	// their backoff.
	Delayed uint64 `json:"delayed"`
	// Blocked messages are known to wait behind another one of their key.
	Blocked uint64 `json:"blocked"`
	// Dead messages are out of attempts, and their dead letters are not written
	// yet.
	Dead uint64 `json:"dead"`
	// Retrying is the part of Delayed that waits for a backoff.
	Retrying uint64 `json:"retrying"`
	// Suspended is the part of Delayed that is workflows in a wait.
	Suspended uint64 `json:"suspended,omitempty"`
	// HeldJobs counts the workflows whose code no longer fits their steps. Each
	// also counts as suspended, or while it is offered as ready or in flight.
	HeldJobs uint64 `json:"held_jobs,omitempty"`
}

// Queue is the body of /v1/queues/{name}: a topic with its default group. A
// topic without one has the kind KindLog, and no counts.
type Queue struct {
	Name            string `json:"name"`
	TopicID         uint16 `json:"topic_id"`
	Kind            string `json:"kind"`
	Order           string `json:"order,omitempty"`
	Partitions      uint16 `json:"partitions"`
	DeadLetterTopic string `json:"dead_letter_topic,omitempty"`
	// DeadLetters counts the live dead letters in the .dlq topic.
	DeadLetters uint64 `json:"dead_letters"`
	Backlog
	// HooksWaiting counts the hooks of its ended jobs that are not stored yet.
	HooksWaiting int `json:"hooks_waiting,omitempty"`
	// Receives is how many receives wait for a message.
	Receives int `json:"receives"`
	// Paused says that the default group starts no job.
	Paused bool `json:"paused"`
	// Runnable, Held and Priorities are those of its default Group.
	Runnable   uint64          `json:"runnable"`
	Held       string          `json:"held,omitempty"`
	Priorities []PriorityCount `json:"priorities,omitempty"`

	// These are not in a list of queues. Settings are all of the topic's, with
	// those of the default group in their place.
	Settings   []Setting         `json:"settings,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
	// FormatVersion is that of the broker's log. 0.3.0 leaves it 0.
	FormatVersion uint8 `json:"format_version,omitempty"`
}

// Declared is the body of the answer to PUT /v1/topics/{name}. Unless Created
// is set, the topic existed and has kept its configuration.
type Declared struct {
	Created bool `json:"created"`
	Queue
	// Ignored names the parts of the request that the topic does not have,
	// because it existed.
	Ignored []string `json:"ignored,omitempty"`
}

// Queues is the body of /v1/queues, in the order of their names. Unless Next is
// empty, it goes into the next request's after.
type Queues struct {
	Items []Queue `json:"items"`
	Next  string  `json:"next,omitempty"`
}

// Moved is the body of the answer to a redrive from a named dead-letter topic.
type Moved struct {
	Moved uint64 `json:"moved"`
	// Skipped messages stay where they are: they do not say where they came
	// from, or that topic is gone, is closed to the caller, or does not name
	// this one as its dead-letter topic.
	Skipped uint64 `json:"skipped"`
	// Warning says that jobs have come back without their names.
	Warning string `json:"warning,omitempty"`
	// Done is false if the limit has ended the request. Then Next and Until go
	// into the next request's from and until.
	Done  bool     `json:"done"`
	Next  []Uint64 `json:"next"`
	Until []Uint64 `json:"until"`
}
