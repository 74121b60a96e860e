package cli

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/format/verify"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/wire/api"
)

// verifyDir checks a data directory or a backup, and prints the findings and a
// summary. The exit code is 4 if it is damaged.
func verifyDir(_ context.Context, c *call) error {
	dir := c.args[0]
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return usagef("%s is not a directory", dir)
	}
	unlock, err := lockShared(dir)
	if err != nil {
		return usagef("%s: %v", dir, err)
	}
	defer unlock()
	what := "data directory"
	if ours, err := verify.Recognize(dataDir{dir}); err != nil {
		return usagef("%s: %v", dir, err)
	} else if !ours {
		what = "backup"
		if dir, err = backup.Newest(dir); err != nil {
			return err
		} else if dir == "" {
			return usagef("%s contains no files of a broker: is it the right data_dir?", c.args[0])
		}
	}
	r := verify.Verify(dataDir{dir}, verify.Options{Loader: machine.New()})
	t := c.table()
	for _, f := range r.Findings {
		t.row(f.Level.String(), bytesCell(f.Path), f.Offset, api.Uint64(f.Sequence), f.What)
	}
	if err := t.print(); err != nil {
		return err
	}
	version := ""
	if r.FormatVersion > 0 {
		version = fmt.Sprintf(", format version %d", r.FormatVersion)
	}
	c.sayf("%s, %s, %s in segments, %s in the journal%s",
		plural(r.Files, "file"), plural(r.Bytes, "byte"), plural(r.Records, "record"), plural(r.Entries, "entry"), version)
	if r.Damaged() {
		return errors.New("the " + what + " is damaged")
	}
	return nil
}
