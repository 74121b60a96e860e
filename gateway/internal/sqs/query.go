package sqs

import (
	"net/http"
	"strings"

	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
)

// isQuery reports whether a request has the query protocol: a form comes in,
// and XML goes out.
func isQuery(r *httpio.Request) bool { return r.Header[targetHeader] == nil }

// serveQuery serves a request of the query protocol, also that of STS.
func (r request) serveQuery() (any, error) {
	if r.Method != http.MethodPost && r.Method != http.MethodGet {
		return nil, invalidAction.with("an action needs the method POST or GET")
	}
	// The action is named in the body, so it may be a send.
	body, err := r.readBody(r.mayPublish())
	if err != nil {
		return nil, err
	}
	query := []byte(r.URL.RawQuery)
	if err := r.ReserveDecoded(parameterBytes * min(parametersIn(query)+parametersIn(body), parametersMax)); err != nil {
		return nil, err
	}
	for _, text := range [][]byte{query, body} {
		if err := r.form.add(text); err != nil {
			return nil, err
		}
	}

	name := r.form.get("Action")
	if name == identityAction {
		return r.getCallerIdentity()
	}
	serve := actions[name]
	switch {
	case scopeOf(r.Request.Request).service == stsService:
		return nil, invalidAction.with("%.100q is a call for the service sts, of which MortarMQ has only %s", name, identityAction)
	case name == "":
		return nil, missingAction.with("The request must contain the parameter Action, or the header %s.", targetHeader)
	case serve == nil:
		return nil, invalidAction.with("%.100q is no action of SQS", name)
	}
	r.Action = name
	if err := r.checkPage(); err != nil {
		return nil, err
	}
	if !isSend(name) && len(body) > smallBodyBytesMax {
		return nil, httpio.TooLarge(smallBodyBytesMax)
	}
	return serve(r)
}

// checkPage refuses what a foreign web page may have sent to a broker without
// tokens. The port has checked Origin and Sec-Fetch-Site, but an image or a
// link to a plain http address has neither, nor has a form in an old browser.
// None of these can have the header Authorization of an SDK.
func (r request) checkPage() error {
	onlyReads := strings.HasPrefix(r.Action, "Get") || strings.HasPrefix(r.Action, "List") // and a page cannot see the answer
	switch {
	case r.Caller.Token != "", onlyReads, strings.HasPrefix(r.Header.Get("Authorization"), algorithm):
		return nil
	case r.Method == http.MethodGet:
		return accessDenied.with("any web page could send this GET to a broker without tokens: use POST")
	case r.Header.Get("Origin") == "" && strings.HasPrefix(r.UserAgent(), "Mozilla/"):
		return accessDenied.with("a browser's form without the header Origin may come from any web page: sign the request, or set another User-Agent")
	}
	return nil
}

// decodeQuery fills the input of an action. The request's path is the queue,
// unless QueueUrl names one.
func (r request) decodeQuery(in any) error {
	if a, ok := in.(interface{ address(url string) }); ok && r.URL.Path != "/" {
		a.address(r.URL.EscapedPath())
	}
	return r.form.decode(r.Action, in)
}

func (a *addressed) address(url string) { a.QueueURL = url }
