package offsite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/format"
)

// Damage is the error for an object that is missing or was changed.
type Damage struct {
	URL  string
	What string
}

func (d *Damage) Error() string { return "the object " + d.URL + " " + d.What }

func isDamage(err error) bool {
	_, ok := errors.AsType[*Damage](err)
	return ok
}

// History is the backups of one history of a cluster.
type History struct {
	Name  string
	store Store
}

var historyName = regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{8}-[0-9]+/$`)

// stemOf returns how the names of a broker's histories begin. A count follows,
// because a directory that was copied and put back has no mark of its own.
func stemOf(sb *format.Superblock) string {
	identity := fmt.Appendf(nil, "%x %x %x %t", sb.ClusterID, sb.Lineage.Origin, sb.Lineage.Draw, sb.Clustered)
	return fmt.Sprintf("%x-%x-", sb.ClusterID[:4], sumOf(identity)[:4])
}

// Histories returns the histories that have a backup.
func Histories(ctx context.Context, store Store) ([]History, error) {
	var all []History
	for o, err := range store.List(ctx, "") {
		if err != nil {
			return nil, err
		}
		if !historyName.MatchString(o.Name) {
			continue
		}
		h := History{Name: strings.TrimSuffix(o.Name, "/"), store: store}
		newest, err := h.newestBelow(ctx, numberMax)
		if err != nil {
			return nil, err
		}
		if newest > 0 {
			all = append(all, h)
		}
	}
	return all, nil
}

func (h History) key(dir, name string) string { return h.Name + "/" + dir + name }

// newestBelow returns the highest number of a manifest below limit, or 0.
func (h History) newestBelow(ctx context.Context, limit uint64) (uint64, error) {
	for o, err := range h.store.List(ctx, h.key(manifestsDir, "")) {
		if n := manifestNumber(o.Name); err != nil || n > 0 && n < limit {
			return n, err
		}
	}
	return 0, nil
}

// Backups returns the backups, oldest first. If a manifest with a part of that
// list is damaged, it returns the others and that *Damage.
func (h History) Backups(ctx context.Context) ([]Backup, error) {
	var all []Backup
	var damage error
	for limit := uint64(numberMax); ; {
		number, err := h.newestBelow(ctx, limit)
		if err != nil {
			return nil, err
		}
		if number == 0 {
			return all, damage
		}
		listed, failedAt, err := h.listedBy(ctx, number)
		all = append(listed, all...)
		switch {
		case err == nil:
			return all, damage
		case !isDamage(err):
			return nil, err
		case damage == nil:
			damage = err
		}
		limit = failedAt
	}
}

// listedBy returns a backup and those that it lists. After an error it returns
// those above the manifest that has failed.
func (h History) listedBy(ctx context.Context, number uint64) (all []Backup, failedAt uint64, err error) {
	for {
		m, err := h.manifest(ctx, number)
		if err != nil {
			return all, number, err
		}
		if !m.Continued {
			return slices.Concat(m.Earlier, []Backup{m.Backup}, all), 0, nil
		}
		all = slices.Concat(m.Earlier[1:], []Backup{m.Backup}, all)
		number = m.Earlier[0].Number
	}
}

func (h History) get(ctx context.Context, key string) ([]byte, error) {
	data, err := h.store.Get(ctx, key)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &Damage{URL: h.store.URL(key), What: "is missing"}
	}
	return data, err
}

func (h History) changed(key string) error {
	return &Damage{URL: h.store.URL(key), What: "was changed"}
}

func (h History) manifest(ctx context.Context, number uint64) (*manifest, error) {
	key := h.key(manifestsDir, manifestName(number))
	data, err := h.get(ctx, key)
	if err != nil {
		return nil, err
	}
	m, err := decodeManifest(data)
	if errors.Is(err, errNewerLayout) {
		return nil, err
	}
	if err != nil || m.Number != number {
		return nil, h.changed(key)
	}
	return m, nil
}

// content returns the bytes of a chunk, and checks them.
func (h History) content(ctx context.Context, c *chunk) ([]byte, error) {
	if c.Name == "" {
		return c.Inline, nil
	}
	key := h.key(chunksDir, c.Name)
	compressed, err := h.get(ctx, key)
	if err != nil {
		return nil, err
	}
	data, err := decompressor().DecodeAll(compressed, nil)
	if err != nil || !bytes.Equal(sumOf(data), c.Sum) {
		return nil, h.changed(key)
	}
	return data, nil
}
