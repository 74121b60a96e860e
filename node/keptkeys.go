package node

// This file keeps a leader whose configuration lacks a key from deleting the
// data that earlier leaders have kept because of that key (configuration.md,
// "Keys that are remembered").

import (
	"cmp"

	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/machine/history"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
)

// keptKeys has the effective values of the keys that decide how much data is
// kept.
type keptKeys struct {
	defaults      op.Overrides // Config.Retention, with the remembered values
	historyBytes  uint64       // 0 stands for a share of the disk
	workflowBytes uint64
}

// keptKeys returns the keys that c sets. For each of the others it returns the
// value that the log has recorded in terms or in stored.
func (c *Config) keptKeys(terms history.Terms, stored op.KeptKeys) keptKeys {
	k := keptKeys{
		defaults:      c.Retention,
		historyBytes:  uint64(max(0, cmp.Or(c.HistoryMaxBytes, int64(stored.HistoryBytes)))),
		workflowBytes: cmp.Or(c.Session.WorkflowsMaxBytes, stored.WorkflowBytes, session.DefaultWorkflowsMaxBytes),
	}
	remember := func(s op.Setting, value uint64) {
		if value != 0 && !c.sets(s) {
			k.defaults = k.defaults.With(s, value)
		}
	}
	if terms.IsDefault {
		// Format version 7 has not recorded the period, so keep everything.
		remember(op.SettingHistory, cmp.Or(terms.DefaultMillis, op.SettingHistory.Info().Max))
	}
	if terms.KeepsSteps {
		remember(op.SettingHistorySteps, op.SettingHistorySteps.Info().Max)
	}
	remember(op.SettingRetentionGrace, stored.GraceMillis)
	return k
}

func (c *Config) sets(s op.Setting) bool { return c.Retention.Get(s, op.Unset) != op.Unset }

// remembers reports whether c lacks the key name, and the log's value therefore
// applies.
func (c *Config) remembers(name string) bool {
	for _, s := range [...]op.Setting{op.SettingHistory, op.SettingHistorySteps, op.SettingRetentionGrace} {
		if name == s.String() {
			return !c.sets(s)
		}
	}
	return name == "history_max_bytes" && c.HistoryMaxBytes == 0 || name == "workflows_max_bytes" && c.Session.WorkflowsMaxBytes == 0
}

func (n *Node) keptKeys() keptKeys {
	return n.config.keptKeys(n.view.History().Terms(), n.view.KeptKeys())
}

// record returns what the log must record of k. A value below its key's default
// needs no record, because the default then deletes nothing.
func (k keptKeys) record() op.KeptKeys {
	record := op.KeptKeys{HistoryBytes: k.historyBytes}
	if grace := k.defaults.Value(op.SettingRetentionGrace); grace > op.SettingRetentionGrace.Info().Default {
		record.GraceMillis = grace
	}
	if k.workflowBytes > session.DefaultWorkflowsMaxBytes {
		record.WorkflowBytes = k.workflowBytes
	}
	return record
}

// beginKeeping puts the effective keys into force for this node's new epoch,
// and records them for later leaders.
func (n *Node) beginKeeping() {
	k := n.keptKeys()
	for _, d := range membership.Compare(n.config.leaderKeys(k), n.config.LeaderKeys()) {
		n.logf(LevelInfo, "%s is not configured, so its stored value %d applies: to lower it, set the key", d.Name, d.Member)
	}
	n.sessions.SetWorkflowsMaxBytes(k.workflowBytes)
	n.retention.SetDefaults(k.defaults)
	n.trimmer.BeginEpoch(trimmerConfig(&n.config, k))
	if record := k.record(); record != n.view.KeptKeys() {
		n.proposeOwn(&op.Op{Kind: op.KindKeep, KeptKeys: &record})
	}
}
