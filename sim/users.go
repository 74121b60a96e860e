package sim

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// users is the users file of a plan that has guests. All other clients are one
// user who may do everything.
type users struct {
	current *access.Users // nil in other plans
	guests  []*guest
}

func (us *users) begin(p *plan.Plan) {
	if slices.ContainsFunc(p.Events, func(e plan.Event) bool { return e.Kind.Name == "guest" }) {
		us.write()
	}
}

// write makes the next version, with the last grant of each guest.
func (us *users) write() {
	list := []access.User{{Name: "all", Digests: []access.Digest{tokenDigest}, Rules: []access.Rule{{Rights: access.Any, Pattern: access.Everything}}}}
	for _, g := range us.guests {
		if last := g.grants[len(g.grants)-1]; last.tokens != [2]bool{} {
			list = append(list, last.user(g.net.Name(), g.quota))
		}
	}
	var err error
	if us.current, err = access.New(list); err != nil {
		panic(err)
	}
}

// appendInput gives a node the current version, if it has an older one.
func (us *users) appendInput(n *simNode, in []node.Input) []node.Input {
	if n.users == us.current {
		return in
	}
	n.users = us.current
	return append(in, node.Input{Kind: node.InputUsers, Users: us.current})
}

// guestTopics are what guests name. They publish only to the first one and
// never subscribe to it, so their groups leave nothing unsettled.
var guestTopics = []string{"inn.door", "inn", "inn.dlq", "inn.door.dlq"}

// guestPatterns say by hand which of them a pattern matches.
var guestPatterns = [...]struct {
	pattern string
	matches []string
}{
	{"inn", []string{"inn", "inn.dlq"}},
	{"inn.*", []string{"inn.door", "inn.door.dlq"}},
	{">", guestTopics},
}

// grant is what one version of the users says of a guest.
type grant struct {
	tokens [2]bool // without any, the user is removed
	rights [len(guestPatterns)]access.Rights
}

func drawGrant(r *prng.Rand) grant {
	g := grant{tokens: [2]bool{r.Bool(700), r.Bool(700)}}
	for i := range g.rights {
		if r.Bool(500) {
			g.rights[i] = access.Rights(r.Uint64()) & access.Any
		}
	}
	return g
}

func (g grant) may(rights access.Rights, topic string) bool {
	for i, p := range guestPatterns {
		if g.rights[i]&rights != 0 && slices.Contains(p.matches, topic) {
			return true
		}
	}
	return false
}

func (g grant) user(name string, quota access.Quota) access.User {
	u := access.User{Name: name, Quota: quota}
	for i, has := range g.tokens {
		if has {
			u.Digests = append(u.Digests, sha256.Sum256(guestToken(name, i)))
		}
	}
	for i, p := range guestPatterns {
		u.Rules = append(u.Rules, access.Rule{Rights: g.rights[i], Pattern: p.pattern})
	}
	return u
}

func guestToken(name string, i int) []byte { return fmt.Appendf(nil, "%s/%d", name, i) }
