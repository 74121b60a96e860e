package offsite

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/restic/chunker"
	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/internal/backupsource"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/format"
)

const (
	chunkBytesMax  = 4 << 20
	inlineBytesMax = 512
	// A segment that grows slowly gets a small chunk with each backup. So many
	// of them are joined, or its manifest would grow by the minute.
	smallChunkBytes = 1 << 20
	smallChunksMax  = 32

	// Other files are cut by their content, so that an insertion changes few
	// chunks. Any irreducible polynomial will do.
	cutPolynomial = chunker.Pol(0x3DA3358B4DC173)
	cutBytesMin   = 64 << 10
	cutBitsMean   = 18
	cutBytesMax   = 1 << 20
)

// upload stores the files of one checkpoint, and notes them in its manifest.
type upload struct {
	timeline Timeline
	from     *backupsource.Source
	base     *manifest
	manifest *manifest
	known    map[string]*chunk // by sum: those that need no upload
	state    map[string][]byte // the files that are no segments

	puts     *errgroup.Group
	newBytes int64
}

// run returns when no request is under way.
func (u *upload) run(ctx context.Context) error {
	u.state = map[string][]byte{}
	u.puts, ctx = errgroup.WithContext(ctx)
	u.puts.SetLimit(transfersMax)
	m := u.manifest
	err := catchup.Walk(&m.offer, m.MetadataFirst, func(f *catchup.File) error {
		store := u.storeState
		if isSegment(f.Path()) {
			store = u.storeSegment
		}
		stored := &file{}
		m.Files[f.Path()] = stored
		err := store(ctx, f, stored)
		m.Bytes += stored.size()
		return err
	})
	// A failure of the store has cancelled the walk, so it is the cause.
	if putErr := u.puts.Wait(); putErr != nil {
		return putErr
	}
	if err != nil {
		return err
	}
	return backup.CheckState(&m.offer, m.MetadataFirst, u.state)
}

func (u *upload) storeState(ctx context.Context, f *catchup.File, stored *file) error {
	var data []byte
	collect := func(piece []byte) error {
		data = append(data, piece...)
		return nil
	}
	if err := u.from.Feed(ctx, f, collect); err != nil {
		return err
	}
	u.state[f.Path()] = data
	if isCheckpoint(f.Path()) {
		stored.Framing, data = splitFraming(data)
	}
	cutter := chunker.NewBase(cutPolynomial, chunker.WithBaseBoundaries(cutBytesMin, cutBytesMax), chunker.WithBaseAverageBits(cutBitsMean))
	for len(data) > 0 {
		size := cutter.NextSplitPoint(data)
		if size < 0 {
			size = len(data)
		}
		u.add(ctx, stored, data[:size])
		data = data[size:]
	}
	return nil
}

func (u *upload) storeSegment(ctx context.Context, f *catchup.File, stored *file) (err error) {
	stored.Chunks, err = u.resume(ctx, f)
	if err != nil {
		return err
	}
	// The check goes on before the last stored record, so that comes again.
	repeated := stored.size() - f.Checked()
	pending, err := u.takeSmallChunks(ctx, stored)
	if err != nil {
		return err
	}
	err = u.from.Feed(ctx, f, func(piece []byte) error {
		skipped := min(repeated, int64(len(piece)))
		repeated -= skipped
		pending = append(pending, piece[skipped:]...)
		for len(pending) >= chunkBytesMax {
			u.add(ctx, stored, pending[:chunkBytesMax])
			pending = slices.Clone(pending[chunkBytesMax:])
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(pending) > 0 {
		u.add(ctx, stored, pending)
	}
	if end := f.Mark(); f.AppendOnly() && end.Offset > 0 {
		stored.End = &end
	}
	return nil
}

// resume returns the chunks of the base that the broker's segment begins with,
// and moves f to their last record.
func (u *upload) resume(ctx context.Context, f *catchup.File) ([]*chunk, error) {
	before := u.base.Files[f.Path()]
	if before == nil || before.End == nil || slices.ContainsFunc(before.Chunks, u.isLost) {
		return nil, nil
	}
	header, _, err := u.from.Read(ctx, f.Path(), 0, make([]byte, format.SegmentHeaderSize))
	if err != nil || !f.SkipTo(*before.End, header) {
		return nil, err
	}
	record, _, err := u.from.Read(ctx, f.Path(), before.End.Offset, make([]byte, format.RecordHeaderSize))
	switch {
	case err != nil:
		return nil, err
	case bytes.Equal(record, before.End.Header):
		return slices.Clone(before.Chunks), nil
	case !f.Sparse():
		return nil, fmt.Errorf("%w: it has other records in %s", errDiverged, f.Path())
	}
	f.Reset()
	return nil, nil
}

func (u *upload) isLost(c *chunk) bool {
	known := u.known[string(c.Sum)]
	return c.Name != "" && (known == nil || known.Name != c.Name)
}

// takeSmallChunks removes the small chunks at a file's end if they are many,
// and returns their bytes.
func (u *upload) takeSmallChunks(ctx context.Context, f *file) ([]byte, error) {
	first := len(f.Chunks)
	for first > 0 && f.Chunks[first-1].Size < smallChunkBytes {
		first--
	}
	small := f.Chunks[first:]
	if len(small) < smallChunksMax {
		return nil, nil
	}
	data, err := joined(ctx, u.timeline, small)
	if isDamage(err) {
		// So the next try fetches the whole segment.
		for _, c := range small {
			delete(u.known, string(c.Sum))
		}
	}
	f.Chunks = f.Chunks[:first]
	return data, err
}

// add appends a chunk to f, and starts its upload unless the store has it.
func (u *upload) add(ctx context.Context, f *file, data []byte) {
	sum := sumOf(data)
	if c := u.known[string(sum)]; c != nil {
		f.Chunks = append(f.Chunks, c)
		return
	}
	c := &chunk{Size: int64(len(data))}
	f.Chunks = append(f.Chunks, c)
	u.newBytes += c.Size
	if c.Size <= inlineBytesMax {
		c.Inline = slices.Clone(data)
		return
	}

	c.Name = fmt.Sprint(u.manifest.Number, "-", rand.Text()[:16])
	c.Sum = sum
	u.known[string(sum)] = c
	u.puts.Go(func() (err error) {
		compressed := compressor().EncodeAll(data, nil)
		c.Tag, err = u.timeline.store.Put(ctx, u.timeline.key(chunksDir, c.Name), compressed)
		c.hasFailed = err != nil
		return err
	})
}

func isSegment(path string) bool { return strings.HasPrefix(path, format.TopicsDir+"/") }
