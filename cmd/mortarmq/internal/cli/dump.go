package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/salvage"
	"github.com/mortarmq/mortarmq/node/format/verify"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

type dumpOptions struct {
	full, messages bool
	topic          string
}

func dumpFlags(f *pflag.FlagSet, c *call) {
	o := &dumpOptions{}
	c.values = o
	f.BoolVar(&o.full, "full", false, "print whole keys, values and pieces instead of their first 64 bytes")
	f.BoolVar(&o.messages, "messages", false, "FILE is a data directory: print every message that it still has, as lines of JSON")
	f.StringVar(&o.topic, "topic", "", "with --messages: only this topic, by name or else by id, in lines that pub --ndjson reads")
}

var dumpCommand = command{name: "dump", args: "FILE", summary: "print a file of the data directory as text",
	run: dumpFile, flags: dumpFlags, offline: true}

// dumpFile prints a file of a data directory as text.
func dumpFile(ctx context.Context, c *call) error {
	path := c.args[0]
	switch o := c.values.(*dumpOptions); {
	case o.messages:
		return dumpMessages(ctx, c, path, o.topic)
	case o.topic != "":
		return usagef("--topic needs --messages")
	}
	f, err := openFile(path, 0)
	var at *fs.PathError
	switch {
	case errors.As(err, &at):
		return usagef("%v", err)
	case err != nil:
		return usagef("%s: %v", path, err)
	}
	defer f.Close()
	o := verify.DumpOptions{Name: filepath.Base(path)}
	if c.values.(*dumpOptions).full {
		o.BytesShown = -1
	}
	out := c.bufferedOutput()
	err = verify.Dump(out, f, o)
	if errors.Is(err, verify.ErrUnknown) {
		err = usagef("%s: %s", path, strings.TrimPrefix(err.Error(), "verify: "))
	}
	return errors.Join(out.Flush(), err)
}

// dumpMessages prints every message of a data directory, or those of one topic.
func dumpMessages(ctx context.Context, c *call, dir, topic string) error {
	if ours, err := verify.Recognize(dataDir{dir}); err != nil || !ours {
		return usagef("%s is not a data directory; restore makes one from a backup", dir)
	}
	unlock, err := lockShared(dir)
	if err != nil {
		return usagef("%s: %v", dir, err)
	}
	defer unlock()
	p, err := newPrinter(c, "json")
	if err != nil {
		return err
	}
	printed, damaged, unnamed := 0, 0, map[string]int{} // unnamed counts messages by their topic's id
	found := func(m *salvage.Message) error {
		name := m.Topic
		if name == "" {
			name = strconv.Itoa(int(m.TopicID))
			unnamed[name]++
		}
		if ctx.Err() != nil {
			return errInterrupted
		}
		if topic != "" && topic != name {
			return nil
		}
		printed++
		return p.print(salvagedMessage(m, topic == ""))
	}
	skipped := func(path string, offset int, why error) {
		damaged++
		c.notef("skipped %s at offset %d: %v", path, offset, why)
	}
	if err := errors.Join(salvage.Messages(dataDir{dir}, found, skipped), p.out.Flush()); err != nil {
		return err
	}
	fmt.Fprintln(c.Stderr, plural(printed, "message"))
	delete(unnamed, topic)
	var ids []string
	for _, id := range slices.Sorted(maps.Keys(unnamed)) {
		ids = append(ids, fmt.Sprintf("--topic %s (%s)", id, plural(unnamed[id], "message")))
	}
	const byID = "some topics are deleted or have lost their name. Look at them without --topic, and select one by its topic_id: "
	isUnknown := topic != "" && printed == 0 && !salvage.HasTopic(dataDir{dir}, topic)
	switch {
	case isUnknown && len(ids) > 0:
		return usagef("no message has the topic %q, but %s%s", topic, byID, strings.Join(ids, ", "))
	case isUnknown:
		return usagef("no message has the topic %q: leave --topic out to see all topics", topic)
	case topic != "" && len(ids) > 0:
		c.notef("%s%s", byID, strings.Join(ids, ", "))
	}
	if damaged > 0 {
		return fmt.Errorf("messages may be missing, because %s could not be read", plural(damaged, "place"))
	}
	return nil
}

// salvagedMessage converts m to the line that tail would print. If withTopic is
// set, the line also names its topic. pub rejects such lines, so that nobody
// pipes several topics into one by mistake.
func salvagedMessage(m *salvage.Message, withTopic bool) *message {
	line := &message{
		Partition: uint16(m.Partition), Sequence: api.Uint64(m.Sequence), Time: api.FormatTime(time.UnixMilli(int64(m.Timestamp))),
		ProducerID: api.Uint64(m.ProducerID), ProducerSeq: api.Uint64(m.ProducerSeq), key: m.Key, value: m.Value, priority: m.Priority.UnlessNormal(),
		options: joboption.Decode(m.Headers),
	}
	switch group := string(m.OnlyGroup); {
	case wire.IsDefaultGroup(group):
		line.OnlyForGroup = new("")
	case group != "":
		line.OnlyForGroup = &group
	}
	if withTopic {
		line.Topic = m.Topic
		line.TopicID = uint16(m.TopicID)
	}
	for name, value := range wire.Headers(m.Headers).All {
		line.headers = append(line.headers, api.MakeHeader(string(name), value))
	}
	return line
}
