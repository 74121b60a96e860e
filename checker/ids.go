package checker

// deliveryIDs finds delivery ids that were used twice.
func deliveryIDs(x *index) (found []Finding) {
	type sight struct {
		groupMessage
		member uint64
	}
	seen := map[uint64]sight{}
	for i := range x.h.Deliveries {
		d := &x.h.Deliveries[i]
		k := groupMessage{group: d.Group, position: position{d.Partition, d.Sequence}}
		if s, ok := seen[d.DeliveryID]; ok {
			found = append(found, finding(PropertyDeliveryIDs, d.At,
				"delivery id %x is used for group %s, %v, sequence %d, member %x, and was used for group %s, %v, sequence %d, member %x",
				d.DeliveryID, d.Group, d.Partition, d.Sequence, d.Member, s.group, s.Partition, s.sequence, s.member))
		}
		seen[d.DeliveryID] = sight{k, d.Member}
	}
	return found
}
