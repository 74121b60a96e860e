package actor

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// beginUsers makes the users file of a plan that has guests. All other clients
// are one user who may do everything.
func (w *Actors) beginUsers() {
	if slices.ContainsFunc(w.Plan.Events, func(e plan.Event) bool { return e.Kind.Name == "guest" }) {
		w.writeUsers()
	}
}

// writeUsers makes the next version, with the last grant of each guest.
func (w *Actors) writeUsers() {
	list := []access.User{{Name: "all", Digests: []access.Digest{TokenDigest}, Rules: []access.Rule{{Rights: access.Any, Pattern: access.Everything}}}}
	for _, g := range w.guests {
		if last := g.grants[len(g.grants)-1]; last.tokens != [2]bool{} {
			list = append(list, last.user(g.net.Name(), g.quota))
		}
	}
	var err error
	if w.Users, err = access.New(list); err != nil {
		panic(err)
	}
}

// GuestTopics are what guests name. They publish only to the first one and
// never subscribe to it, so their groups leave nothing unsettled.
var GuestTopics = []string{"inn.door", "inn", "inn.dlq", "inn.door.dlq"}

// guestPatterns list which of GuestTopics each pattern matches, independently
// of the broker's matching.
var guestPatterns = [...]struct {
	pattern string
	matches []string
}{
	{"inn", []string{"inn", "inn.dlq"}},
	{"inn.*", []string{"inn.door", "inn.door.dlq"}},
	{">", GuestTopics},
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

// token is that of all clients but guests.
const token = "let me in"

// TokenDigest is what a node knows of it.
var TokenDigest = sha256.Sum256([]byte(token))

// clientToken returns the token that clients send, nil when the plan asks for
// none.
func (w *Actors) clientToken() []byte {
	if w.Plan.Knob("authenticate") == 0 && w.Users == nil {
		return nil
	}
	return []byte(token)
}
