package tcp

import (
	"context"
	"errors"
	"maps"
	stdnet "net"
	"slices"
	"sync"
	"time"
)

const (
	// lookupTimeout leaves time for several silent name servers and search
	// domains. A resolver gives each 5 s.
	lookupTimeout = time.Minute
	// A dial waits freshWait for its own lookup. Then it takes the last answer,
	// unless that is older than answerAgeMax: the address may be another
	// machine's by now.
	freshWait    = 250 * time.Millisecond
	answerAgeMax = 30 * time.Second
)

// names looks up the hosts that are dialed. A lookup outlives its dial, and a
// later dial can use its answer. Otherwise no dial would ever succeed while the
// first name server is silent for longer than a dial may take.
type names struct {
	network  *Network
	resolver *stdnet.Resolver

	mu    sync.Mutex
	hosts map[string]*host
}

// host is what is known of one name. It is guarded by names.mu.
type host struct {
	lookup     *lookup // under way, or nil
	ips        []stdnet.IPAddr
	answeredAt time.Time
	tried      []string // the addresses with which dials have begun in this round
}

// lookup is one question to the resolver. Its result is set when done is
// closed.
type lookup struct {
	done chan struct{}
	ips  []stdnet.IPAddr
	err  error
}

func (s *names) init(n *Network) {
	s.network, s.resolver, s.hosts = n, stdnet.DefaultResolver, make(map[string]*host)
}

// resolve returns at least one address of a name, or an error. Its caller is a
// task of the network.
func (s *names) resolve(ctx context.Context, name string) ([]stdnet.IPAddr, error) {
	l, last := s.begin(name)
	var waited <-chan time.Time
	if last != nil {
		waited = time.After(freshWait)
	}
	select {
	case <-l.done:
		return l.ips, l.err
	case <-waited:
		return last, nil
	case <-ctx.Done():
		return nil, &stdnet.DNSError{Err: ctx.Err().Error(), Name: name, IsTimeout: true}
	}
}

// rotate returns a name's addresses in the order for the next dial. Each dial
// begins with another one, because a hung or isolated node still accepts
// connections. Only the resolver's preferred family takes turns: an address of
// the other family is usually the same machine.
func (s *names) rotate(name string, ips []stdnet.IPAddr) []stdnet.IPAddr {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.hosts[name]
	if h == nil {
		return ips
	}
	// A counter would not do: the name server may rotate its answers too.
	first := slices.IndexFunc(ips, func(ip stdnet.IPAddr) bool {
		sameFamily := (ip.IP.To4() == nil) == (ips[0].IP.To4() == nil)
		return sameFamily && !slices.Contains(h.tried, ip.String())
	})
	if first < 0 || len(h.tried) >= len(ips) {
		first, h.tried = 0, nil
	}
	h.tried = append(h.tried, ips[first].String())
	return slices.Concat(ips[first:], ips[:first])
}

// begin returns the lookup of a name that is under way, or a new one, and the
// last answer if that is recent.
func (s *names) begin(name string) (*lookup, []stdnet.IPAddr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.network.now()
	maps.DeleteFunc(s.hosts, func(_ string, h *host) bool {
		if now.Sub(h.answeredAt) > answerAgeMax {
			h.ips = nil
		}
		return h.ips == nil && h.lookup == nil
	})
	h := s.hosts[name]
	if h == nil {
		h = &host{}
		s.hosts[name] = h
	}
	if h.lookup == nil {
		l := &lookup{done: make(chan struct{})}
		h.lookup = l
		s.network.tasks.Go(func() { s.ask(name, h, l) })
	}
	return h.lookup, h.ips
}

// ask does a lookup, and keeps its answer.
func (s *names) ask(name string, h *host, l *lookup) {
	ctx, cancel := context.WithTimeout(s.network.closing, lookupTimeout)
	defer cancel()
	l.ips, l.err = s.resolver.LookupIPAddr(ctx, name)
	if l.err == nil && len(l.ips) == 0 {
		l.err = &stdnet.DNSError{Err: "no address", Name: name, IsNotFound: true}
	}
	failure, _ := errors.AsType[*stdnet.DNSError](l.err)

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case l.err == nil:
		h.ips, h.answeredAt = l.ips, s.network.now()
	case failure != nil && failure.IsNotFound:
		h.ips = nil
	}
	h.lookup = nil
	close(l.done)
}
