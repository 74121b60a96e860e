package cli

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/wire/api"
)

// backupColumns are the columns of backup. Those of restore lack the last one.
var backupColumns = []string{"cluster_id", "op", "copied_bytes", "kept_bytes"}

func backupFlags(f *pflag.FlagSet, c *call) {
	c.values = f.String("rate", "16MiB", "bytes per second that are fetched at most; 0 means no limit")
}

func takeBackup(ctx context.Context, c *call, a *admin.Client) error {
	text := *c.values.(*string)
	rate, err := config.ParseSize(text)
	if err != nil || rate != 0 && rate < backup.RateMin {
		return usagef("--rate: %q is not 0 or a size from 64KiB on", text)
	}
	return c.printBackup(backup.Take(ctx, a.Backup(), c.args[0], rate))
}

func restoreFlags(f *pflag.FlagSet, c *call) {
	o := &backup.RestoreOptions{}
	c.values = o
	f.BoolVar(&o.SameCluster, "same-cluster", false, "keep the cluster_id; only if the old broker is gone for good")
	f.BoolVar(&o.PauseRetention, "pause-retention", false, "the broker removes nothing, until DATA_DIR/"+backup.PauseName+" is removed")
	f.Uint16Var(&o.NodeID, "node-id", 1, "node_id of the broker that will use DATA_DIR")
}

func restoreBackup(ctx context.Context, c *call) error {
	o := c.values.(*backup.RestoreOptions)
	if o.NodeID < 1 || o.NodeID > 65534 {
		return usagef("--node-id: %d is out of range (1 to 65534)", o.NodeID)
	}
	r, err := backup.Restore(ctx, c.args[0], c.args[1], *o)
	if err == nil && !o.PauseRetention {
		c.warnOfExpiry(ctx, c.args[1])
	}
	return c.printBackup(r, err)
}

// topicsNamedMax bounds the topics that a warning names.
const topicsNamedMax = 5

// warnOfExpiry says what retention will remove from a restored directory. The
// restore is complete by now, so an error here does not fail the command.
func (c *call) warnOfExpiry(ctx context.Context, dataDir string) {
	remedy := fmt.Sprintf("to keep them, restore with --pause-retention, or create the file %s before the start", filepath.Join(dataDir, backup.PauseName))
	switch e, err := backup.Expires(ctx, dataDir, time.Now()); {
	case err != nil:
		c.notef("warning: cannot count the messages that retention will remove (%v); %s", err, remedy)
	case e.Removed > 0:
		if len(e.Topics) > topicsNamedMax {
			e.Topics = append(e.Topics[:topicsNamedMax], "...")
		}
		c.notef("warning: the first start will remove %d of %s for their age, in %s; %s",
			e.Removed, plural(e.Messages, "message"), strings.Join(e.Topics, ", "), remedy)
	case e.ByBroker > 0:
		c.notef("if the broker's configuration has keys for retention, the first start may remove up to %s; %s", plural(e.ByBroker, "message"), remedy)
	}
}

func (c *call) printBackup(r backup.Result, err error) error {
	if errors.Is(err, backup.ErrDirectory) {
		return usagef("%v", err)
	} else if err != nil {
		return err
	}
	cells := []any{hex.EncodeToString(r.ClusterID[:]), api.Uint64(r.Op), r.CopiedBytes, r.KeptBytes}
	t := c.table()
	t.row(cells[:len(c.columns)]...)
	return t.print()
}
