package machine

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
)

// assign chooses an owner among members for each partition. On entry owners
// holds the previous assignment, one element for each partition. An owner that
// is 0 or no longer a member does not count. assign overwrites owners with the
// new assignment.
//
// members are distinct and in rising order. Without members no partition has an
// owner.
// Otherwise:
//
//  1. Each partition has one owner.
//  2. The numbers of partitions that two members own differ by at most one.
//  3. No assignment with 1 and 2 takes fewer partitions from members.
//  4. The result depends on the arguments alone. Of several such assignments
//     assign takes the one in which the larger shares go to members that
//     already have more than the smaller share, then to lower ids. A member
//     keeps its lowest partitions. Free partitions go, in rising order, to
//     members in rising order.
//
// With n partitions and k members, let q = n/k and r = n%k. By 2, exactly r
// members own q+1 partitions and the others q. A member that had c keeps at
// most min(c, share), and below it does keep that many. The sum is greatest if
// the members with c > q are among the r, up to r of them. That is 3. It takes
// O(k + n log k) steps.
func assign(members []op.MemberID, owners []op.MemberID) {
	k, n := len(members), len(owners)
	if k == 0 {
		clear(owners)
		return
	}
	var buf [2 * maxMembers]int16
	held, share := buf[:k], buf[maxMembers:maxMembers+k]
	for _, o := range owners {
		if i, ok := slices.BinarySearch(members, o); ok {
			held[i]++
		}
	}
	q, r := int16(n/k), n%k
	for i := range share {
		share[i] = q
		if held[i] > q && r > 0 {
			share[i]++
			r--
		}
	}
	for i := range share {
		if share[i] == q && held[i] <= q && r > 0 {
			share[i]++
			r--
		}
	}
	for p, o := range owners {
		i, ok := slices.BinarySearch(members, o)
		if !ok || share[i] == 0 {
			owners[p] = 0
			continue
		}
		share[i]--
	}
	next := 0
	for p := range owners {
		if owners[p] != 0 {
			continue
		}
		for share[next] == 0 {
			next++
		}
		owners[p] = members[next]
		share[next]--
	}
}
