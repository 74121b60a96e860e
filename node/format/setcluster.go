package format

import (
	"encoding/binary"
	"errors"
	"io"
	"slices"
)

// Rewritable is a file that is changed in place.
type Rewritable interface {
	io.ReaderAt
	io.WriterAt
}

var errNoHeader = errors.New("format: no whole header with a cluster id")

// SetCluster writes another cluster id into a file that a checkpoint needs, and
// renews the checksums that cover it. It renews none that was wrong.
func SetCluster(f Rewritable, id [16]byte) error {
	b := make([]byte, CheckpointHeaderSize)
	n, err := f.ReadAt(b, 0)
	if err != nil && err != io.EOF {
		return err
	}
	magic, size, idAt := string(b[:4]), MetadataHeaderSize, 8
	switch magic {
	case LogCheckpointMagic, CursorCheckpointMagic:
		return setCheckpointCluster(f, b, id)
	case SegmentMagic, IndexMagic:
		size, idAt = SegmentHeaderSize, 20
	case MetadataMagic, SnapshotMagic:
	default:
		return errNoHeader
	}
	if _, err := checkHeader(b[:n], size, magic, errNoHeader); err != nil {
		return err
	}
	copy(b[idAt:], id[:])
	endHeader(b[:size])
	_, err = f.WriteAt(b[:size], 0)
	return err
}

// setCheckpointCluster changes the header b, and the checksum of each block:
// the cluster id is in their seed.
func setCheckpointCluster(f Rewritable, b []byte, id [16]byte) error {
	magic := string(b[:4])
	h, err := DecodeCheckpointHeader(b, magic)
	if err != nil {
		return err
	}
	seed := h.Seed()
	h.ClusterID = id
	h.Put(b, magic)
	if _, err := f.WriteAt(b, 0); err != nil {
		return err
	}
	for at := int64(CheckpointHeaderSize); ; at += int64(len(b)) {
		if _, err := f.ReadAt(b[:4], at); err != nil {
			return err
		}
		size, err := BlockSize(b)
		if err != nil {
			return err
		}
		b = slices.Grow(b[:0], size)[:size]
		if n, err := f.ReadAt(b, at); n < size {
			return err
		}
		k, _, err := DecodeBlock(b, seed)
		if err != nil {
			return err
		}
		binary.BigEndian.PutUint32(b[4:], blockSum(b, h.Seed()))
		if _, err := f.WriteAt(b[4:8], at+4); err != nil || k.Kind == BlockEnd {
			return err
		}
	}
}
