// Package sqs implements the Amazon SQS API on the HTTP port
// (docs/reference/sqs.md). It turns requests into calls of package service. The
// JSON protocol and the older query protocol (query.go) are two encodings of
// the same actions.
//
// An SQS queue is a topic with a default group. Queue attributes are stored as
// settings and attributes of the topic (attributes.go), and message attributes
// as headers (message.go). A receipt handle is the broker's receipt.
package sqs

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"uuid"

	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/internal/boundedjson"
	"github.com/mortarmq/mortarmq/wire/permission"
)

const (
	targetHeader = "X-Amz-Target"
	targetPrefix = "AmazonSQS."

	// bodyBytesMax limits the body of a send. It fits the largest message, even
	// if every byte is escaped as \uXXXX.
	bodyBytesMax = 6*messageBytesMax + 256<<10
	// smallBodyBytesMax limits the body of actions that carry no message.
	smallBodyBytesMax = 256 << 10
)

var jsonType = httpio.ContentType{"application/x-amz-json-1.0"}

// API serves the requests of the SQS API. The zero value is ready to use.
type API struct {
	// StoreUnenforced stores queue attributes that the broker does not enforce,
	// such as Policy, instead of rejecting them.
	StoreUnenforced bool

	tasks atomic.Int32 // the move tasks that this node runs
}

// request is an authenticated request for an SQS action.
type request struct {
	*httpio.Request
	api  *API
	ctx  context.Context
	form form // the parameters, if the request uses the query protocol
}

// actions maps each SQS action to its handler. A handler returns the body of
// the response, or nil if it has already sent the response itself.
var actions = map[string]func(request) (any, error){
	"CreateQueue":                  action(request.createQueue),
	"DeleteQueue":                  action(request.deleteQueue),
	"PurgeQueue":                   action(request.purgeQueue),
	"GetQueueUrl":                  action(request.getQueueURL),
	"ListQueues":                   action(request.listQueues),
	"ListDeadLetterSourceQueues":   action(request.listSourceQueues),
	"GetQueueAttributes":           action(request.getQueueAttributes),
	"SetQueueAttributes":           action(request.setQueueAttributes),
	"TagQueue":                     action(request.tagQueue),
	"UntagQueue":                   action(request.untagQueue),
	"ListQueueTags":                action(request.listQueueTags),
	"SendMessage":                  action(request.sendMessage),
	"SendMessageBatch":             action(request.sendMessageBatch),
	"ReceiveMessage":               action(request.receiveMessage),
	"DeleteMessage":                action(request.deleteMessage),
	"DeleteMessageBatch":           action(request.deleteMessageBatch),
	"ChangeMessageVisibility":      action(request.changeVisibility),
	"ChangeMessageVisibilityBatch": action(request.changeVisibilityBatch),
	"StartMessageMoveTask":         action(request.startMoveTask),
	"CancelMessageMoveTask":        action(request.cancelMoveTask),
	"ListMessageMoveTasks":         action(request.listMoveTasks),
	"AddPermission":                refusePermission,
	"RemovePermission":             refusePermission,
}

// empty is the response body of an action that has no result.
type empty struct{}

// action returns a function that decodes the input of serve, and calls it.
func action[In any](serve func(request, *In) (any, error)) func(request) (any, error) {
	return func(r request) (any, error) {
		// The queue is named in the body. Until that is read, the only possible
		// check is whether the caller may publish to any queue at all.
		if isSend(r.Action) && !r.mayPublish() {
			r.SkipBody()
			return nil, accessDenied.with("this user may not publish to any queue: ask the operator")
		}
		in := new(In)
		if err := r.readInput(in); err != nil {
			return nil, err
		}
		return serve(r, in)
	}
}

func isSend(action string) bool { return strings.HasPrefix(action, "Send") }

func (r request) mayPublish() bool { return r.Caller.MaySomewhere(permission.Publish) }

// readBody reads the body, and reserves memory for its decoded strings.
// withMessages selects the larger size limit of sends.
func (r request) readBody(withMessages bool) ([]byte, error) {
	if withMessages {
		return r.ReadJSON(bodyBytesMax)
	}
	return r.ReadJSON(smallBodyBytesMax)
}

func (r request) readInput(in any) error {
	if isQuery(r.Request) {
		return r.decodeQuery(in)
	}
	body, err := r.readBody(isSend(r.Action))
	if err != nil {
		return err
	}
	return decode(body, in)
}

// deliver sends answer as the response to a receive. It returns false if the
// client has certainly not received all of it.
func (r request) deliver(answer any) bool { return r.DeliverBytes(encode(r.Request, answer)) }

// encode returns the content type and bytes of answer, as XML or JSON according
// to the protocol that r uses.
func encode(r *httpio.Request, answer any) (httpio.ContentType, []byte) {
	if isQuery(r) {
		return xmlType, encodeXML(r, sqsNamespace, answer)
	}
	return jsonType, r.Encode(answer)
}

func decode(body []byte, in any) error {
	if len(body) == 0 {
		return nil
	}
	err := httpio.DecodeJSON(body, in)
	if unknown, ok := errors.AsType[boundedjson.UnknownFieldError](err); ok && isQueryLeftover(unknown.Name) {
		err = boundedjson.DecodeLenient(body, in)
	}
	if tooMany, ok := errors.AsType[boundedjson.TooManyError](err); ok {
		return tooManyFault(tooMany)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, httpio.ErrNotText):
		return invalidContents.with("%v", err)
	}
	return serialization.with("%v", err)
}

// tooManyFault returns the error of SQS for a list or map over its limit.
func tooManyFault(e boundedjson.TooManyError) *fault {
	switch e.Field {
	case "Entries":
		return tooManyEntries.with("Maximum number of entries per request are %d. You have sent more.", e.Max)
	case "MessageAttributes":
		return invalidValue.with("Number of message attributes exceeds the allowed maximum [%d].", messageAttributesMax)
	case "Tags", "tags":
		return errTooManyTags
	}
	return invalidValue.with("%v", e)
}

// isQueryLeftover reports whether a JSON field is really a parameter of the
// query protocol. Some versions of Celery build ReceiveMessage by hand, and
// send such fields in JSON requests.
func isQueryLeftover(field string) bool {
	return field == "Action" || field == "Version" || strings.HasPrefix(field, "AttributeName.") || strings.HasPrefix(field, "MessageAttributeName.")
}

func refusePermission(request) (any, error) {
	return nil, unsupported.with("MortarMQ has no policies: give rights in the broker's users_file")
}

var queuePath = regexp.MustCompile(`^/[0-9]{12}/`)

// Matches reports whether a request is meant for SQS, in either protocol, or
// for another service of AWS.
func Matches(r *http.Request) bool {
	switch path := r.URL.Path; {
	case r.Header[targetHeader] != nil:
		return true
	case strings.HasPrefix(path, "/v1/topics/"): // our own API, even if a proxy has signed the request
		return false
	case strings.HasPrefix(path, "/v1/"): // AWS Batch and others have such paths
		return checkService(r) != nil
	default:
		return path == "/" && r.Method == http.MethodPost || queuePath.MatchString(path) || r.URL.Query().Has("Action") || scopeOf(r) != scope{}
	}
}

// Name returns the API's name in the metrics.
func (*API) Name() string { return "sqs" }

// Token returns the broker token of a request: its session token, or else the
// access key id in its Authorization header, or else its bearer token. The key
// id in a presigned URL is never used as a token. Such a URL is meant to be
// shared, and the token in it would be valid for any action and forever.
func (*API) Token(r *http.Request) string {
	if token := r.Header.Get("X-Amz-Security-Token"); token != "" {
		return token
	}
	credential, _ := credentialOf(r)
	return cmp.Or(parseScope(credential).keyID, httpio.Bearer(r))
}

// Serve executes the action of an authenticated request, and sends the result
// or the error.
func (a *API) Serve(r *httpio.Request) {
	setRequestID(r)
	answer, err := request{Request: r, api: a, ctx: r.Context()}.dispatch()
	switch {
	case err != nil:
		faultOf(err).reply(r)
	case answer != nil:
		kind, body := encode(r, answer)
		_ = r.Reply(http.StatusOK, kind, body) // fails only if the client is gone
	}
}

func (r request) dispatch() (any, error) {
	if err := checkService(r.Request.Request); err != nil {
		r.SkipBody()
		return nil, err
	}
	if isQuery(r.Request) {
		return r.serveQuery()
	}
	target := r.Header.Get(targetHeader)
	name, ours := strings.CutPrefix(target, targetPrefix)
	serve := actions[name]
	switch {
	case !ours || serve == nil:
		return nil, invalidAction.with("%.100q is no action of SQS", target)
	case r.Method != http.MethodPost:
		return nil, invalidAction.with("an action needs the method POST")
	}
	r.Action = name
	return serve(r)
}

// Refuse sends f as an SQS error response.
func (*API) Refuse(r *httpio.Request, f *service.Failure) { Fail(r, f) }

// Fail sends err as an SQS error response to a request that does not reach
// Serve, for example because Verify has failed.
func Fail(r *httpio.Request, err error) {
	setRequestID(r)
	faultOf(err).reply(r)
}

const requestIDHeader = "X-Amzn-Requestid"

func setRequestID(r *httpio.Request) {
	r.W.Header()[requestIDHeader] = []string{uuid.NewV4().String()}
}

func requestID(r *httpio.Request) string { return r.W.Header().Get(requestIDHeader) }

// inRange returns an error if the optional parameter n is present and outside
// the range from least to most.
func inRange(name string, n *int, least, most int) error {
	if n == nil || least <= *n && *n <= most {
		return nil
	}
	reason := "Must be between %d and %d."
	switch name { // match the wording of AWS for these parameters
	case "MaxNumberOfMessages":
		reason = "Must be between %d and %d, if provided."
	case "WaitTimeSeconds":
		reason = "Must be >= %d and <= %d, if provided."
	case "DelaySeconds":
		reason = "DelaySeconds must be >= %d and <= %d."
	}
	return invalidValue.with("Value %d for parameter %s is invalid. Reason: "+reason, *n, name, least, most)
}

// valueOr returns *n, or fallback if n is nil.
func valueOr(n *int, fallback int) int {
	if n == nil {
		return fallback
	}
	return *n
}

// asksForAll reports whether a list of attribute names contains the wildcard
// "All".
func asksForAll(names []string) bool { return slices.Contains(names, "All") }
