package core

// lifecycle is what a consumer and a worker have in common towards the
// application: a handle, a pause, a stop, and the events that report trouble
// and the end. What they do at the broker meanwhile has nothing in common.
type lifecycle struct {
	*env
	handle   Handle
	paused   bool
	stopping bool
	trouble  string // the text of the last EventConsumerTrouble; "" since messages came
}

// reportTrouble reports a fault of the broker, once for each text.
func (l *lifecycle) reportTrouble(text string, err Err) {
	if l.trouble != text {
		l.trouble = text
		l.event(Event{Kind: EventConsumerTrouble, Handle: l.handle, Err: err})
	}
}

// reportEnd reports the last event: a failure if err is one, else the end of a
// stop.
func (l *lifecycle) reportEnd(err Err) {
	if err.Failed() {
		l.event(Event{Kind: EventConsumerFailed, Handle: l.handle, Err: err})
		return
	}
	l.event(Event{Kind: EventStopped, Handle: l.handle})
}
