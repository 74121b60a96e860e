package quic

// Place is an earlier name.
//
// Deprecated: Use [Slot].
type Place = Slot

// Place returns what Admit returned.
//
// Deprecated: Use [Incoming.Slot].
func (i *Incoming) Place() Slot { return i.Slot() }
