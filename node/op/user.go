package op

import "encoding/binary"

// userSize returns the size of the User that a Publish with FlagUser has behind
// its value and delay.
func (o *Op) userSize() int {
	if o.Flags&FlagUser == 0 {
		return 0
	}
	return 4
}

func (o *Op) appendUser(b []byte) []byte {
	if o.Flags&FlagUser == 0 {
		return b
	}
	return binary.BigEndian.AppendUint32(b, o.User)
}

// decodeUser goes on with the results of decodeDelay.
func (o *Op) decodeUser(b []byte, err error) ([]byte, error) {
	if err != nil || o.Flags&FlagUser == 0 {
		return b, err
	}
	if len(b) < o.userSize() {
		return nil, errOp
	}
	o.User = binary.BigEndian.Uint32(b)
	return b[o.userSize():], nil
}
