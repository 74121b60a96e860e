package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/offsite"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/s3store"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/format/verify"
	"github.com/mortarmq/mortarmq/wire/api"
)

// urlScheme matches the scheme of a URL. It requires at least two letters,
// because C:// is a path on Windows.
var urlScheme = regexp.MustCompile(`^\s*([A-Za-z][A-Za-z0-9+.-]+)://`)

func addStoreWaitFlag(f *pflag.FlagSet, patience *time.Duration) {
	f.Var((*units.DurationFlag)(patience), "store-wait", "how long to retry while the bucket is unreachable, such as 10m")
}

// openStore opens the bucket that the s3:// URL in place names. It returns nil
// and no error if place is a directory.
func (c *call) openStore(ctx context.Context, place string, patience time.Duration) (*s3store.Store, error) {
	match := urlScheme.FindStringSubmatch(place)
	switch {
	case match == nil && strings.HasPrefix(place, "s3:"):
		return nil, usagef("write s3://BUCKET/PREFIX for a bucket, or ./s3:... for a directory")
	case match == nil:
		return nil, nil
	case !strings.EqualFold(match[1], "s3"):
		return nil, usagef("%s:// is not known: name a directory or s3://BUCKET/PREFIX; AWS_ENDPOINT_URL chooses a service other than S3", match[1])
	}
	store, err := s3store.Open(ctx, strings.TrimSpace(place), s3store.Options{Patience: patience, Warnf: c.warnOfBackup})
	if err != nil {
		return nil, usagef("%v", err)
	}
	return store, nil
}

// backupNotes serializes the messages that the concurrent transfers of a backup
// or restore print.
var backupNotes sync.Mutex

// noteOfBackup prints a message to stderr like notef, but is safe for
// concurrent use.
func (c *call) noteOfBackup(format string, args ...any) {
	backupNotes.Lock()
	defer backupNotes.Unlock()
	c.notef(format, args...)
}

func (c *call) warnOfBackup(format string, args ...any) { c.noteOfBackup("warning: "+format, args...) }

// takenBy returns a clause that says where a backup comes from, if that is
// known.
func takenBy(b offsite.Backup) string {
	if b.Source == "" {
		return ""
	}
	return ", taken " + b.Source
}

func backupTime(b offsite.Backup) string { return b.Time.Format("2006-01-02T15:04:05.000Z07:00") }

// backupChoice holds the flags that select backups in a bucket (--timeline and
// --at), and how long to retry while the bucket is unreachable (--store-wait).
type backupChoice struct {
	timeline, at string
	patience     time.Duration
}

func (o *backupChoice) addFlags(f *pflag.FlagSet) {
	addStoreWaitFlag(f, &o.patience)
	f.StringVar(&o.timeline, "timeline", "", "in a bucket, the timeline to use, as shown by backups list")
	f.StringVar(&o.at, "at", "", "in a bucket, the last backup up to this time, such as -2h or 2026-01-31T12:00:00Z")
}

func backupChoiceFlags(f *pflag.FlagSet, c *call) {
	o := &backupChoice{}
	c.values = o
	o.addFlags(f)
}

// chosenBackups are the backups of one timeline that match a backupChoice.
type chosenBackups struct {
	timeline offsite.Timeline
	backups  []offsite.Backup // oldest first
	damage   *offsite.Damage  // if not nil, a manifest is damaged and backups is incomplete
}

// find returns the backups that match the flags, grouped by timeline. It
// returns nil if the command's first argument is a directory. For a bucket, it
// returns at least one timeline or an error.
func (o *backupChoice) find(ctx context.Context, c *call) ([]chosenBackups, error) {
	store, err := c.openStore(ctx, c.args[0], o.patience)
	if err == nil && store == nil && (o.timeline != "" || o.at != "") {
		err = usagef("a directory holds one backup, so --at and --timeline need an s3:// URL")
	}
	if store == nil {
		return nil, err
	}
	at, err := units.Time(o.at, time.Now())
	if o.at != "" && err != nil {
		return nil, usagef("--at: %v", err)
	}
	timelines, err := offsite.Timelines(ctx, store)
	if err != nil {
		return nil, err
	}
	if len(timelines) == 0 {
		return nil, usagef("%s has no backup: name the URL that mortarmq backup was given", store.URL(""))
	}

	var found []chosenBackups
	for _, h := range timelines {
		if o.timeline != "" && o.timeline != h.Name {
			continue
		}
		chosen := chosenBackups{timeline: h}
		chosen.backups, err = h.Backups(ctx)
		if err != nil && !errors.As(err, &chosen.damage) {
			return nil, err
		}
		if o.at != "" {
			before := slices.DeleteFunc(chosen.backups, func(b offsite.Backup) bool { return b.Time.After(at) })
			chosen.backups = before[max(len(before)-1, 0):]
		}
		if len(chosen.backups) > 0 || chosen.damage != nil {
			found = append(found, chosen)
		}
	}
	if len(found) == 0 {
		return nil, usagef("no backup matches --at and --timeline: see mortarmq backups list %s", store.URL(""))
	}
	return found, nil
}

var backupsListCommand = command{name: "backups list", args: "URL", summary: "list the backups in s3://BUCKET/PREFIX",
	run: listBackups, flags: backupChoiceFlags, offline: true, columns: columnList("timeline time op bytes")}

func listBackups(ctx context.Context, c *call) error {
	found, err := c.values.(*backupChoice).find(ctx, c)
	if err != nil {
		return err
	}
	if found == nil {
		return usagef("a directory holds one backup, so this command needs an s3:// URL")
	}
	t := c.table()
	for _, chosen := range found {
		for _, b := range chosen.backups {
			t.row(chosen.timeline.Name, backupTime(b), api.Uint64(b.Op), b.Bytes)
		}
		if chosen.damage != nil {
			err = errors.Join(err, fmt.Errorf("%w, so its backup is not listed", chosen.damage))
		}
	}
	return errors.Join(t.print(), err)
}

// openChosen opens the newest backup in found for a restore, and returns it
// with its size in bytes. It never guesses: it fails if found has several
// timelines, or if a manifest is damaged and --at was not given.
func (c *call) openChosen(ctx context.Context, found []chosenBackups, o backupChoice) (_ backup.Broker, size int64, _ error) {
	if len(found) > 1 {
		text := "there are backups of several timelines, and the newest may be that of an empty broker or of a copy. Choose one:"
		for _, chosen := range found {
			text += "\n  --timeline " + chosen.timeline.Name
			if n := len(chosen.backups); n > 0 {
				last := chosen.backups[n-1]
				text += fmt.Sprintf("  (%s, %s%s)", backupTime(last), plural(last.Bytes, "byte"), takenBy(last))
			}
		}
		return nil, 0, usagef("%s", text)
	}
	chosen := found[0]
	if len(chosen.backups) == 0 {
		return nil, 0, chosen.damage
	}
	b := chosen.backups[len(chosen.backups)-1]
	if chosen.damage != nil && o.at == "" {
		return nil, 0, fmt.Errorf("%w; --at %s takes the last of the other backups", chosen.damage, backupTime(b))
	}
	if chosen.damage != nil {
		c.notef("warning: %v, and its backup may be a later one", chosen.damage)
	}
	c.notef("restoring the backup of %s, from the timeline %s%s", backupTime(b), chosen.timeline.Name, takenBy(b))
	from, err := chosen.timeline.Open(ctx, b)
	return datedBackup{from, b.Time}, b.Bytes, err
}

// datedBackup tells backup.RestoreFrom when its backup was taken.
type datedBackup struct {
	backup.Broker
	at time.Time
}

func (b datedBackup) TakenAt() time.Time { return b.at }

func (c *call) verifyChosen(ctx context.Context, found []chosenBackups) error {
	t := c.table()
	count := 0
	var all []offsite.Finding
	for _, chosen := range found {
		findings, err := offsite.Verify(ctx, chosen.timeline, chosen.backups)
		if err != nil {
			return err
		}
		if chosen.damage != nil {
			findings = append(findings, offsite.Finding{Damage: chosen.damage})
		}
		for _, f := range findings {
			what := "it " + f.What
			if f.IsOfList {
				what += ", and is part of the list of erasures"
			} else if n := len(f.Backups); n > 0 {
				what += fmt.Sprintf(", and is part of %s from %s to %s", plural(n, "backup"), backupTime(f.Backups[0]), backupTime(f.Backups[n-1]))
			}
			t.row(verify.Damage.String(), f.URL, 0, api.Uint64(0), what)
		}
		all = append(all, findings...)
		count += len(chosen.backups)
	}
	if err := t.print(); err != nil {
		return err
	}
	c.sayf("%s of %s", plural(count, "backup"), plural(len(found), "timeline"))
	return adviceFor(all)
}

// adviceFor returns an error that says what to do about the findings, or nil if
// there are none.
func adviceFor(findings []offsite.Finding) error {
	var hasList, hasBackups, hasChangedChunk bool
	for _, f := range findings {
		hasList = hasList || f.IsOfList
		hasBackups = hasBackups || !f.IsOfList
		hasChangedChunk = hasChangedChunk || !f.IsOfList && f.IsChangedChunk()
	}
	var advice []string
	switch {
	case hasChangedChunk:
		advice = append(advice, "the bucket has damaged backups: delete the changed objects below chunks/, so that new backups do without them")
	case hasBackups:
		advice = append(advice, "the bucket has damaged backups, which verify reports until they are removed: run mortarmq backup to get a sound one")
	}
	if hasList {
		advice = append(advice, "a list of erasures is damaged: run mortarmq backup, or restart it if it is running, to write the list anew; "+
			"if the broker of that timeline is gone, restore recovers the list from the timeline's newest backup")
	}
	if len(advice) == 0 {
		return nil
	}
	return errors.New(strings.Join(advice, "; also, "))
}
