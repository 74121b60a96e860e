package membership

// Detachment says why a node does not expect to find a leader soon. Such a node
// sends clients away instead of holding their requests (lineage.md, "Removed
// nodes").
type Detachment uint8

// The kinds of detachment.
const (
	Attached Detachment = iota
	// NotMember is for a node that the newest membership it knows lacks.
	NotMember
	// CutOff is for a standby that has no link to a voter, and has known no
	// leader for longer than an election takes. A removed node that cannot
	// reach the cluster never learns more than that.
	CutOff
)

// Error returns the text for clients. Package reason knows its phrases.
func (d Detachment) Error() string {
	if d == CutOff {
		return "this standby cannot reach any voter: use another node"
	}
	return "this node is not a member of the cluster, because it was removed or has not joined yet: use another node"
}
