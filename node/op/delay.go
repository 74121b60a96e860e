package op

import "encoding/binary"

// delaySize returns the size of the DelayMillis that a Publish with FlagDelay
// has behind its value.
func (o *Op) delaySize() int {
	if o.Flags&FlagDelay == 0 {
		return 0
	}
	return 4
}

func (o *Op) appendDelay(b []byte) []byte {
	if o.Flags&FlagDelay == 0 {
		return b
	}
	return binary.BigEndian.AppendUint32(b, o.DelayMillis)
}

// decodeDelay goes on with the results of decodePublish.
func (o *Op) decodeDelay(b []byte, err error) ([]byte, error) {
	if err != nil || o.Flags&FlagDelay == 0 {
		return b, err
	}
	if len(b) < o.delaySize() {
		return nil, errOp
	}
	o.DelayMillis = binary.BigEndian.Uint32(b)
	return b[o.delaySize():], nil
}
