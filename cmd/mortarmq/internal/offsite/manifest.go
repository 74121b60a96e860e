package offsite

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/mortarmq/mortarmq/internal/backupsource"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/format"
)

const (
	layoutVersion = 1
	manifestsDir  = "backups/"
	chunksDir     = "chunks/"
	// Manifests are named by numberMax minus their number. So the newest is on
	// the first page of a list.
	numberMax = 9_999_999_999
	// ObjectBytesMax bounds an object, also once it is decompressed. The
	// manifest of a terabyte has about a fifth of it.
	ObjectBytesMax = 256 << 20
)

// Backup describes one backup.
type Backup struct {
	Number uint64    `json:"number"`
	Time   time.Time `json:"time"` // it has nothing that happened later
	Op     uint64    `json:"op"`
	Bytes  int64     `json:"bytes"` // of its files
	// Source says where it was taken, for a person who chooses a timeline.
	Source string `json:"source,omitempty"`
}

// manifest has the files of a backup, and lists the earlier backups.
type manifest struct {
	Layout int `json:"layout"`
	Backup
	Superblock    []byte           `json:"superblock"`
	MetadataFirst uint64           `json:"metadata_first"`
	Files         map[string]*file `json:"files"`
	Earlier       []Backup         `json:"earlier"` // oldest first
	// Continued says that the manifest of Earlier[0] lists further backups.
	Continued bool `json:"continued,omitempty"`

	offer   format.Superblock     // decoded
	history *backupsource.History // nil until it is read
}

// file is a file of a data directory.
type file struct {
	Chunks []*chunk `json:"chunks"`
	// End is set for a segment that only grows.
	End *catchup.Mark `json:"end,omitempty"`
	// Framing is set for a checkpoint, whose chunks have only payloads.
	Framing []byte `json:"framing,omitempty"`
}

// chunk is a part of a file. It is an object, unless it is tiny.
type chunk struct {
	Name   string `json:"name,omitempty"`
	Tag    string `json:"tag,omitempty"`
	Sum    []byte `json:"sha256,omitempty"`
	Size   int64  `json:"size"`
	Inline []byte `json:"inline,omitempty"`

	hasFailed bool // its upload
}

func (f *file) size() int64 { return int64(len(f.Framing)) + sizeOf(f.Chunks) }

func sizeOf(chunks []*chunk) (size int64) {
	for _, c := range chunks {
		size += c.Size
	}
	return size
}

func sumOf(data []byte) []byte {
	sum := sha256.Sum256(data)
	return sum[:]
}

// objects returns the chunks that are objects. Some may come twice.
func (m *manifest) objects() iter.Seq[*chunk] {
	return func(yield func(*chunk) bool) {
		for _, f := range m.Files {
			for _, c := range f.Chunks {
				if c.Name != "" && !yield(c) {
					return
				}
			}
		}
	}
}

func manifestName(number uint64) string { return fmt.Sprintf("%010d", numberMax-number) }

// manifestNumber returns 0 for a name that is not ours.
func manifestNumber(name string) uint64 {
	n, err := strconv.ParseUint(name, 10, 64)
	if err != nil || len(name) != len(manifestName(1)) {
		return 0
	}
	return numberMax - n
}

// chunkNumber returns the number of the backup that a chunk was uploaded for,
// or 0 for a name that is not ours.
func chunkNumber(name string) uint64 {
	digits, _, found := strings.Cut(name, "-")
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || !found {
		return 0
	}
	return n
}

// Their constructors fail only for bad options.
var (
	compressor = sync.OnceValue(func() *zstd.Encoder {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(2))
		return e
	})
	decompressor = sync.OnceValue(func() *zstd.Decoder {
		d, _ := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(ObjectBytesMax))
		return d
	})
)

// encode returns JSON in a frame of zstd, which has a checksum.
func (m *manifest) encode() ([]byte, error) {
	text, err := json.Marshal(m)
	if len(text) > ObjectBytesMax {
		return nil, fmt.Errorf("the list of the backup's files has more than %d bytes", ObjectBytesMax)
	}
	return compressor().EncodeAll(text, nil), err
}

var errNewerLayout = errors.New("a newer release has written this backup: upgrade mortarmq")

func decodeManifest(data []byte) (*manifest, error) {
	text, err := decompressor().DecodeAll(data, nil)
	if err != nil {
		return nil, err
	}
	m := &manifest{}
	err = json.Unmarshal(text, m)
	if m.Layout > layoutVersion {
		return nil, errNewerLayout
	}
	if err != nil {
		return nil, err
	}
	// The frame's checksum was right, so this is no damage.
	m.offer, err = format.DecodeSuperblock(m.Superblock, 0)
	if err != nil {
		return nil, fmt.Errorf("%w (%v)", errNewerLayout, err)
	}
	return m, nil
}
