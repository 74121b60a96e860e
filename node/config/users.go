package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/node/access"
)

// fileUser is a user as the users file has it (docs/operate/access.md).
type fileUser struct {
	Name               string     `json:"name"`
	Digests            oneOrMore  `json:"digests"`
	Publish            oneOrMore  `json:"publish"`
	Consume            oneOrMore  `json:"consume"`
	Create             oneOrMore  `json:"create"`
	Delete             oneOrMore  `json:"delete"`
	Operate            oneOrMore  `json:"operate"`
	Signal             oneOrMore  `json:"signal"`
	Read               oneOrMore  `json:"read"`
	Monitor            bool       `json:"monitor"`
	MaxConnections     count      `json:"max_connections"`
	PublishesPerSecond count      `json:"publishes_per_second"`
	BytesPerSecond     size       `json:"bytes_per_second"`
	AccessKeys         accessKeys `json:"access_keys"`
}

// oneOrMore is a list of strings, or a single one without the brackets.
type oneOrMore []string

func (l *oneOrMore) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		data = slices.Concat([]byte("["), data, []byte("]"))
	}
	if json.Unmarshal(data, (*[]string)(l)) != nil {
		return errors.New("must be a string or a list of strings")
	}
	for i, text := range *l {
		(*l)[i] = strings.TrimSpace(text)
	}
	return nil
}

// count is a whole number, which may be written as a float.
type count int64

func (n *count) UnmarshalJSON(data []byte) error {
	return json.Unmarshal([]byte(units.WholeInJSON(string(data))), (*int64)(n))
}

// size is a number of bytes, or a string such as "10MB".
type size int64

func (s *size) UnmarshalJSON(data []byte) error {
	if json.Unmarshal(data, (*count)(s)) == nil {
		return nil
	}
	n, err := units.Size(strings.Trim(string(data), `"`))
	*s = size(n)
	return err
}

// resolveUsers reads the users file, if there is one.
func (c *Config) resolveUsers() (err error) {
	keys := c.withFiles("users_file")
	switch {
	case len(keys) == 0:
		return nil
	case len(c.TokenDigests) > 0:
		return errors.New("users_file and token_digest_file: set only one; give the digests to a user")
	}
	c.Users, err = watch(c, "users", keys, func(files [][]byte) (*access.Users, error) {
		users, warnings, err := parseUsers(files[0])
		if err != nil {
			return nil, fmt.Errorf("users_file: %w", err)
		}
		for _, w := range warnings {
			c.warnf("users_file: %s", w)
		}
		return users, nil
	})
	return err
}

var errNotUsers = errors.New(`the file must be one object, {"users": [...]}`)

// parseUsers parses a users file. One that is half written is no JSON, so it
// removes nobody.
func parseUsers(data []byte) (users *access.Users, warnings []string, err error) {
	root, err := textfile.ParseJSON(data)
	if err != nil {
		return nil, nil, err
	}
	var check usersCheck
	if err := check.file(root); err != nil {
		return nil, nil, err
	}
	// If a key is repeated, only its last list counts. Package json would merge
	// them.
	var file []fileUser
	members, _ := root.Members()
	if len(members) == 0 || json.Unmarshal(members[len(members)-1].JSON(), &file) != nil || file == nil {
		return nil, nil, errNotUsers
	}
	users, err = usersOf(file)
	return users, check.warnings, err
}

func usersOf(file []fileUser) (*access.Users, error) {
	list := make([]access.User, len(file))
	for i, f := range file {
		u := &list[i]
		u.Name, u.Monitor, u.Keys = f.Name, f.Monitor, f.AccessKeys
		u.Quota = access.Quota{Connections: int64(f.MaxConnections), PublishesPerSecond: int64(f.PublishesPerSecond), BytesPerSecond: int64(f.BytesPerSecond)}
		for k, digest := range f.Digests {
			d, ok := parseDigest(digest)
			if !ok { // not quoted: it may be the token
				return nil, fmt.Errorf("user %q: digest %d is not a SHA-256 digest in hex; create one with mortarmq new-token", f.Name, k+1)
			}
			u.Digests = append(u.Digests, access.Digest(d))
		}
		give := func(right access.Rights, patterns []string) {
			for _, p := range patterns {
				u.Rules = append(u.Rules, access.Rule{Rights: right, Pattern: p})
			}
		}
		give(access.Publish, f.Publish)
		give(access.Consume, f.Consume)
		give(access.Create, f.Create)
		give(access.Delete, f.Delete)
		give(access.Operate, f.Operate)
		give(access.Signal, f.Signal)
		give(access.Read, f.Read)
	}
	return access.New(list)
}
