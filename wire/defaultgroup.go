package wire

import "strings"

// defaultGroupMark begins the name of a default group. It is a control
// character, so CheckGroupName lets no client take such a name.
const defaultGroupMark = "\x1f"

// DefaultGroupName returns the name that the default group of a topic has
// inside the broker. Users name that group by its topic alone.
func DefaultGroupName(topic string) string { return defaultGroupMark + topic }

// IsDefaultGroup reports whether a group's name is one of DefaultGroupName.
func IsDefaultGroup(name string) bool { return strings.HasPrefix(name, defaultGroupMark) }
