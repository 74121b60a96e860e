package admin

import (
	"crypto/tls"
	"net/http"
)

func (o Options) scheme() string {
	if o.TLS != nil || o.TLSFunc != nil {
		return "https"
	}
	return "http"
}

// transport returns Transport, or else base, with the TLS of TLSFunc if that is
// set.
func (o Options) transport(base *http.Transport) http.RoundTripper {
	if o.Transport != nil {
		return o.Transport
	}
	if o.TLSFunc == nil {
		return base
	}
	return freshTLS{base, o.TLSFunc}
}

// freshTLS gives each request a transport of its own. Nothing is lost by that,
// because no connection is kept.
type freshTLS struct {
	base   *http.Transport
	config func() *tls.Config
}

func (f freshTLS) RoundTrip(r *http.Request) (*http.Response, error) {
	t := f.base.Clone()
	t.TLSClientConfig = f.config()
	return t.RoundTrip(r)
}
