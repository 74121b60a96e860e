package wire

// msgFlagsOffset is where the payload of a MSG has its flags.
const msgFlagsOffset = 48

// IsSharedMsg reports whether the payload of a MSG has FlagMsgShared.
func IsSharedMsg(p []byte) bool {
	return len(p) >= msgFixedSize && be.Uint16(p[msgFlagsOffset:])&FlagMsgShared != 0
}
