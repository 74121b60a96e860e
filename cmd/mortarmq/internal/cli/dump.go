package cli

import (
	"bufio"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/node/format/verify"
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
	out := bufio.NewWriterSize(&c.output, 1<<16)
	err = verify.Dump(out, f, o)
	if errors.Is(err, verify.ErrUnknown) {
		err = usagef("%s: %s", path, strings.TrimPrefix(err.Error(), "verify: "))
	}
	return errors.Join(out.Flush(), err)
}
