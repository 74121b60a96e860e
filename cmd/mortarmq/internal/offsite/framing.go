package offsite

import (
	"strings"

	"github.com/mortarmq/mortarmq/node/format"
)

// Each checkpoint has new checksums in all its blocks, also where their
// payloads are the same. So its headers are kept apart from its chunks.

func isCheckpoint(path string) bool { return strings.HasPrefix(path, format.CheckpointsDir+"/") }

// splitFraming takes a checkpoint's file apart. That file must be checked.
func splitFraming(data []byte) (framing, payloads []byte) {
	framing = append(framing, data[:format.CheckpointHeaderSize]...)
	payloads = make([]byte, 0, len(data))
	for rest := data[format.CheckpointHeaderSize:]; len(rest) > 0; {
		size, _ := format.BlockSize(rest)
		framing = append(framing, rest[:format.BlockHeaderSize]...)
		payloads = append(payloads, rest[format.BlockHeaderSize:size]...)
		rest = rest[size:]
	}
	return framing, payloads
}

// joinFraming undoes splitFraming. If the two do not fit, the file ends early,
// and its reader says so.
func joinFraming(framing, payloads []byte) []byte {
	data := make([]byte, 0, len(framing)+len(payloads))
	data = append(data, framing[:min(len(framing), format.CheckpointHeaderSize)]...)
	for rest := framing[len(data):]; len(rest) >= format.BlockHeaderSize; rest = rest[format.BlockHeaderSize:] {
		size, err := format.BlockSize(rest)
		size -= format.BlockHeaderSize
		if err != nil || size > len(payloads) {
			break
		}
		data = append(data, rest[:format.BlockHeaderSize]...)
		data = append(data, payloads[:size]...)
		payloads = payloads[size:]
	}
	return data
}
