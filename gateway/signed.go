package gateway

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/rest"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/node/access/signing"
	"github.com/mortarmq/mortarmq/node/access/streamurl"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/endpoint"
)

const (
	// keyMaxAge is how long the port caches the signing key. The cache keeps a
	// flood of invalid URLs from causing many queries to the node.
	keyMaxAge = 50 * time.Millisecond
	// keyPatience is how long a request waits if its URL was signed with a new
	// key that has not been replicated to this node yet.
	keyPatience = time.Second
	// revokeEvery is how often the port checks whether the signed URLs of its
	// current readers have been revoked.
	revokeEvery = time.Second
)

// isSigned reports whether r is for the signed URL of a stream. It checks both
// the raw and the cleaned path. A proxy that exposes only signed URLs may route
// by one form and forward the other, and neither form may reach another route.
func isSigned(r *http.Request) bool {
	return strings.HasPrefix(r.URL.Path, streamurl.Prefix) || strings.HasPrefix(path.Clean(r.URL.Path)+"/", streamurl.Prefix)
}

// serveSigned serves a request for the signed URL of a stream. The URL itself
// is the only credential, so neither the page's origin nor the Host header is
// checked.
func (s *Server) serveSigned(r *httpio.Request) {
	r.Action = "signed_stream"
	r.W.Header().Set("Access-Control-Allow-Origin", "*")
	if r.ContentLength != 0 { // this handler never reads a body
		boundBody(r)
	}
	if answerPreflight(r) {
		return
	}
	release, f := s.checkNodeStatus(r)
	if f != nil {
		s.own.RefuseSigned(r, f)
		return
	}
	defer release()
	key, grant, err := s.addresses.verify(r.Context(), r.URL.Path)
	if err != nil {
		s.wrongAddresses.Log(s.options.Log, "a signed address was refused", "port", "http", "remote", r.RemoteAddr, "error", err)
		holdOff(r)
		s.own.RefuseSigned(r, err)
		return
	}

	ctx, leave, err := s.addresses.enter(r.Context(), r.URL.Path, &signedReader{key: key, grant: grant})
	if err == nil {
		defer leave()
		r.Caller = service.Caller{Service: s.service, Token: key.ReaderToken(signing.Issuer(grant.Issuer)), Addr: r.RemoteAddr}
		err = s.own.ServeSigned(ctx, r, &grant)
	}
	if err != nil {
		s.own.RefuseSigned(r, err)
	}
}

// signedAddresses verifies signed URLs and limits the readers of each URL. It
// disconnects readers whose URL expires or is revoked.
type signedAddresses struct {
	options *Options

	keyMu    sync.Mutex // held while the key is fetched from the node
	key      signing.Key
	keyErr   error
	keyUntil time.Time

	mu      sync.Mutex
	readers map[*signedReader]struct{}
	counts  map[string]int // the number of readers, by URL path
}

type signedReader struct {
	key   signing.Key
	grant streamurl.Grant
	end   context.CancelCauseFunc
}

// currentKey returns the signing key in this node's applied state, which may
// lag behind the leader's. The result is cached for keyMaxAge.
func (a *signedAddresses) currentKey() (signing.Key, error) {
	a.keyMu.Lock()
	defer a.keyMu.Unlock()
	if a.options.SigningKey != nil && !time.Now().Before(a.keyUntil) {
		ctx, cancel := context.WithTimeout(context.Background(), keyPatience)
		defer cancel()
		a.key, a.keyErr = a.options.SigningKey(ctx)
		a.keyUntil = time.Now().Add(keyMaxAge)
	}
	return a.key, a.keyErr
}

func (a *signedAddresses) verify(ctx context.Context, address string) (key signing.Key, grant streamurl.Grant, err error) {
	for began := time.Now(); ; {
		if key, err = a.currentKey(); err != nil {
			return key, grant, err
		}
		grant, err = streamurl.Open(key, address, time.Now())
		switch {
		case err == nil && !a.issuerMayRead(&grant):
			return key, grant, rest.ErrRevoked
		case err == nil:
			return key, grant, nil
		case !errors.Is(err, streamurl.ErrNewerKey):
			return key, grant, service.Forbidden("%v", err)
		case time.Since(began) > keyPatience || !service.Sleep(ctx, keyMaxAge):
			return key, grant, err
		}
	}
}

// issuerMayRead reports whether the user who issued a signed URL may still read
// the stream, according to this node's users. The leader checks that again for
// every read.
func (a *signedAddresses) issuerMayRead(g *streamurl.Grant) bool {
	if a.options.Users == nil {
		return true
	}
	login := a.options.Users().Find(signing.Issuer(g.Issuer))
	return login != nil && login.May(endpoint.JobStream.Permit.Rights, g.Queue)
}

var (
	errExpired        = service.Forbidden("%v", streamurl.ErrExpired)
	errTooManyReaders = &service.Failure{
		Status: http.StatusTooManyRequests, Code: wire.CodeBackpressure,
		Message: "this address has 16 readers on this node, which is its limit: give each viewer an address of its own",
	}
)

// enter registers r as a reader of a signed URL, unless the URL has too many
// readers. The returned context ends when the URL expires or is revoked. The
// caller must call leave.
func (a *signedAddresses) enter(ctx context.Context, address string, r *signedReader) (_ context.Context, leave func(), _ error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.counts[address] >= streamurl.ReadersMax {
		return nil, nil, errTooManyReaders
	}
	ctx, cancel := context.WithDeadlineCause(ctx, time.UnixMilli(r.grant.Expires), errExpired)
	ctx, r.end = context.WithCancelCause(ctx)
	a.counts[address]++
	a.readers[r] = struct{}{}

	return ctx, func() {
		cancel()
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.readers, r)
		a.counts[address]--
		if a.counts[address] == 0 {
			delete(a.counts, address)
		}
	}, nil
}

// revokeUntilDone periodically disconnects the readers whose signing key was
// rotated, or whose URL's issuer has lost the permission, even if their streams
// are idle. It runs until ctx ends.
func (a *signedAddresses) revokeUntilDone(ctx context.Context) {
	for service.Sleep(ctx, revokeEvery) {
		a.mu.Lock()
		readers := slices.Collect(maps.Keys(a.readers))
		a.mu.Unlock()
		if len(readers) == 0 {
			continue
		}
		key, _ := a.currentKey() // after an error the key is zero, which makes no reader's key outdated
		for _, r := range readers {
			if r.key.Number < key.Number || !a.issuerMayRead(&r.grant) {
				r.end(rest.ErrRevoked)
			}
		}
	}
}
