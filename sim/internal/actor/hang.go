package actor

import "github.com/mortarmq/mortarmq/client/core"

// This file has handlers that hang: those of a topic's first partition, in
// consumers that a plan starts with hang=1. They return only when everything
// else is finished. So the run gets stuck if one partition starves the others.

// hangs reports whether the handler of a delivery hangs, and keeps the
// delivery.
func (s *coreConsumer) hangs(c *coreClient, d *core.Delivery) bool {
	if !c.spec.On("hang") || d.Partition != 0 || c.w.hangOver {
		return false
	}
	s.hanging = append(s.hanging, *d)
	return true
}

// endHanging acknowledges what hanging handlers have.
func (s *coreConsumer) endHanging(c *coreClient) {
	for i := range s.hanging {
		if c.core != nil {
			s.settle(c, &s.hanging[i], core.SettleAck)
		}
	}
	s.hanging = nil
}

// HangingGroups returns the groups with handlers that hang.
func (w *Actors) HangingGroups() (names []string) {
	for _, a := range w.clients {
		if c, ok := a.(*coreClient); ok && len(c.consumer.hanging) > 0 {
			names = append(names, c.group())
		}
	}
	return names
}

// EndHanging lets all handlers end. It reports whether any hung.
func (w *Actors) EndHanging() bool {
	found := len(w.HangingGroups()) > 0
	w.hangOver = true
	for _, a := range w.clients {
		if c, ok := a.(*coreClient); ok {
			c.consumer.endHanging(c)
		}
	}
	return found
}
