package cli

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
)

// The default group of a queue has no name. A command takes the queue's name
// and --queue in its place, and a table shows it as "-".

// queueFlag defines --queue for a command whose first argument is a group.
func queueFlag(f *pflag.FlagSet, c *call) {
	f.BoolVar(&c.ofQueue, "queue", false, "G is the name of a queue: use its default group")
}

// group returns the group that the first argument names, for package admin.
func (c *call) group() string {
	if c.ofQueue {
		return admin.DefaultGroup(c.args[0])
	}
	return c.args[0]
}

// groupText returns the group of the first argument in words.
func (c *call) groupText() string {
	if c.ofQueue {
		return fmt.Sprintf("the default group of queue %q", c.args[0])
	}
	return fmt.Sprintf("group %q", c.args[0])
}

// groupOfTopic returns the group that --group or --queue names for the topic of
// the first argument, or "".
func (c *call) groupOfTopic(group string) (string, error) {
	switch {
	case !c.ofQueue:
		return group, nil
	case group != "":
		return "", usagef("--group and --queue cannot be combined: each names one group")
	}
	return admin.DefaultGroup(c.dlqTopic()), nil
}

// groupCell is a cell with the name of a group. In JSON it stays as it is.
type groupCell string

func (g groupCell) String() string {
	if g == "" {
		return emptyCell{}.String()
	}
	return string(g)
}
