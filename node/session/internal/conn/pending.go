package conn

// Under a flood nearly all input is pending for a moment. Growing a new array
// for it each time would cost more than executing it, so blocks are reused.
const (
	pendingBlockBytes = 512 << 10
	// pendingBlockMin is the least pending input that is worth a block.
	pendingBlockMin = 8 << 10
)

type pendingBlock [pendingBlockBytes]byte

// addPending appends data to the pending input.
func (c *Conn) addPending(data []byte) {
	if need := len(c.pendingInput) + len(data); need > cap(c.pendingInput) {
		if b := c.pool.input.blockFor(c, need); b != nil {
			c.pendingInput = append(b[:0], c.pendingInput...)
		}
	}
	c.pendingInput = append(c.pendingInput, data...)
}

// blockFor returns the block for so many bytes of pending input, or nil if they
// get an array of their own.
func (in *input) blockFor(c *Conn, bytes int) *pendingBlock {
	own := &c.input
	switch {
	case bytes > pendingBlockBytes*3/4: // else it would be moved again and again
		own.block = nil // the input may still lie in it
	case own.block != nil:
	case c.state != Ready || bytes < pendingBlockMin || in.loose+pendingBlockBytes > c.pool.Limits.InputBytes/8:
		// A whole block counts as loose. This also bounds the spare ones.
	case len(in.spare) > 0:
		last := len(in.spare) - 1
		own.block, in.spare = in.spare[last], in.spare[:last]
	default:
		own.block = new(pendingBlock)
	}
	return own.block
}

// releaseBlock makes the connection's block a spare one, if it has any.
func (in *input) releaseBlock(c *Conn) {
	if b := c.input.block; b != nil {
		in.spare = append(in.spare, b)
		c.input.block = nil
	}
}
