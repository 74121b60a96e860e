package cli

import (
	"context"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

var keyColumns = columnList("key waiting running")

const keysHelp = "It needs fair=true, --order key or a limit per key. waiting jobs are ready, blocked or delayed.\n" +
	"The empty key stands for all jobs without one."

func topicsKeysFlags(f *pflag.FlagSet, c *call) {
	c.values = f.Int("max", 20, "list this many keys, up to 100")
}

func groupsKeysFlags(f *pflag.FlagSet, c *call) {
	topicsKeysFlags(f, c)
	queueFlag(f, c)
}

// topicsKeys is groups keys --queue.
func topicsKeys(ctx context.Context, c *call, a *admin.Client) error {
	c.ofQueue = true
	return groupsKeys(ctx, c, a)
}

func groupsKeys(ctx context.Context, c *call, a *admin.Client) error {
	most := *c.values.(*int)
	if most < 1 || most > 100 {
		return usagef("--max must be 1 to 100")
	}
	keys, err := a.Keys(ctx, c.group(), most)
	if err != nil {
		return err
	}
	if keys.Partial {
		c.notef("some jobs are not indexed yet, and so not counted")
	}
	t := c.table()
	for _, k := range keys.Items {
		key, _, err := (&api.Content{Key: k.Key, KeyEncoding: k.KeyEncoding}).Bytes()
		if err != nil {
			return err
		}
		t.row(bytesCell(key), k.Waiting, k.Running)
	}
	return t.print()
}
