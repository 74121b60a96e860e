package rest

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
)

// cloudEventPrefix begins the name of each attribute of a CloudEvent in binary
// mode, as net/http spells it.
const cloudEventPrefix = "Ce-"

// cloudEventHeaders returns the attributes of a CloudEvent in binary mode as
// the headers of a message. It leaves out the names that the message has
// already, so that a publisher who also sends them with MQ-Header- gets each
// only once.
func cloudEventHeaders(request http.Header, existing client.Headers) (attributes client.Headers) {
	for name, values := range request {
		if !strings.HasPrefix(name, cloudEventPrefix) {
			continue
		}
		name = strings.ToLower(name)
		if slices.ContainsFunc(existing, func(h client.Header) bool { return h.Name == name }) {
			continue
		}
		for _, value := range values {
			attributes = append(attributes, client.Header{Name: name, Value: decodeAttribute(value)})
		}
	}
	return attributes
}

// decodeAttribute removes double quotes and then percent-encoding, as section
// 3.1.3.2 of the HTTP binding of CloudEvents requires. Some publishers encode
// nothing, so a step that finds the text malformed leaves it as it is.
func decodeAttribute(text string) string {
	text = unquote(text)
	if decoded, err := url.PathUnescape(text); err == nil && utf8.ValidString(decoded) {
		return decoded
	}
	return text
}

// unquote returns the content of a quoted string of HTTP (RFC 9110, section
// 5.6.4), and any other text as it is.
func unquote(text string) string {
	if !strings.HasPrefix(text, `"`) {
		return text
	}
	var content []byte
	for i := 1; i < len(text); i++ {
		switch {
		case text[i] == '"' && i == len(text)-1:
			return string(content)
		case text[i] == '"':
			return text
		case text[i] == '\\' && i+1 < len(text):
			i++
		}
		content = append(content, text[i])
	}
	return text
}
