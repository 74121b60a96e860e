package config

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/mortarmq/mortarmq/internal/jsontype"
	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/node/access"
)

// warningsMax limits the warnings that usersCheck collects for one file.
const warningsMax = 20

var errNotUsers = errors.New(`the file must be one object, {"users": [...]}, which may also have "issuers"`)

// decodeUsers returns the users of a file. It rejects an unknown key, and one
// that appears twice in any object, because either value could be the intended
// one, and the other may permit more.
func decodeUsers(root textfile.Value) ([]fileUser, error) {
	var file struct {
		Users   []fileUser
		Issuers jsontext.Value // for parseIssuers
	}
	err := jsonv2.Unmarshal(root.JSON(), &file, jsonv2.RejectUnknownMembers(true),
		jsonv2.MatchCaseInsensitiveNames(true), json.MatchCaseSensitiveDelimiter(true), jsontext.AllowInvalidUTF8(true))
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok && e.Err == jsontext.ErrDuplicateName {
		return nil, fmt.Errorf("line %d: %q appears twice: write it once", root.LineAt(e.ByteOffset), e.JSONPointer.LastToken())
	}
	if e, ok := errors.AsType[*jsonv2.SemanticError](err); ok && e.JSONPointer != "" {
		return nil, fmt.Errorf("line %d: %w", root.LineAt(e.ByteOffset), explainUsers(e))
	}
	if err != nil || file.Users == nil {
		return nil, errNotUsers
	}
	return file.Users, nil
}

// explainUsers words an error of the decoder without the names of Go types, and
// without the value, which may be a secret.
func explainUsers(e *jsonv2.SemanticError) error {
	cause := e.Err
	_, isWrongType := errors.AsType[*json.UnmarshalTypeError](cause)
	switch depth := strings.Count(string(e.JSONPointer), "/"); {
	case depth == 1:
		cause = errNotUsers
	case depth == 2:
		return errors.New(`a user must be an object, {"name": ...}`)
	case cause == jsonv2.ErrUnknownName:
		var keys []string
		for _, f := range jsontype.Members(e.GoType) {
			keys = append(keys, f.Key)
		}
		cause = errors.New("unknown field; a user has " + strings.Join(keys, ", "))
	case cause == nil, isWrongType:
		what := map[reflect.Kind]string{reflect.String: "a string", reflect.Bool: "true or false", reflect.Int64: "a whole number"}
		cause = errors.New("must be " + what[e.GoType.Kind()])
	}
	return fmt.Errorf("%q: %w", e.JSONPointer.LastToken(), cause)
}

// usersCheck collects the warnings about a users file.
type usersCheck struct{ warnings []string }

// warnOfStorage warns if a user's max_stored_bytes may cover more topics than
// intended, or if stored_topics is set without that quota.
func (uc *usersCheck) warnOfStorage(users []fileUser) {
	warn := func(u *fileUser, format string, args ...any) {
		if len(uc.warnings) < warningsMax {
			uc.warnings = append(uc.warnings, fmt.Sprintf("user %q: ", u.Name)+fmt.Sprintf(format, args...))
		}
	}
	owners := map[string]string{} // from a topic pattern to the user whose quota covers it
	for i := range users {
		u := &users[i]
		if u.MaxStoredBytes == 0 && u.StoredTopics != nil {
			warn(u, "stored_topics has no effect without max_stored_bytes")
		}
		if u.MaxStoredBytes == 0 || u.StoredTopics != nil {
			continue
		}
		for _, pattern := range u.Publish {
			if other := owners[pattern]; pattern == access.Everything || pattern == "*" {
				warn(u, "max_stored_bytes covers %q, so it also counts and stops the topics of other users: set stored_topics", pattern)
			} else if other != "" && other != u.Name {
				warn(u, "max_stored_bytes covers %q, as does that of %q, so each user can stop the other: set stored_topics", pattern, other)
			}
			owners[pattern] = u.Name
		}
	}
}
