package config

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/node/access"
)

// fileUser is a user as the users file has it (docs/access.md).
type fileUser struct {
	Name               string   `json:"name"`
	Digests            []string `json:"digests"`
	Publish            []string `json:"publish"`
	Consume            []string `json:"consume"`
	Create             []string `json:"create"`
	Delete             []string `json:"delete"`
	Operate            []string `json:"operate"`
	Monitor            bool     `json:"monitor"`
	MaxConnections     int64    `json:"max_connections"`
	PublishesPerSecond int64    `json:"publishes_per_second"`
	BytesPerSecond     int64    `json:"bytes_per_second"`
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
		users, err := parseUsers(files[0])
		if err != nil {
			return nil, fmt.Errorf("users_file: %w", err)
		}
		return users, nil
	})
	return err
}

// parseUsers parses a users file. One that is half written is no JSON, so it
// removes nobody.
func parseUsers(text []byte) (*access.Users, error) {
	var file struct {
		Users []fileUser `json:"users"`
	}
	if err := unmarshalStrict(string(text), &file); err != nil {
		return nil, err
	}
	if file.Users == nil || !json.Valid(text) {
		return nil, errors.New(`the file must be one object, {"users": [...]}`)
	}
	list := make([]access.User, len(file.Users))
	for i, f := range file.Users {
		u := &list[i]
		u.Name, u.Monitor = f.Name, f.Monitor
		u.Quota = access.Quota{Connections: f.MaxConnections, PublishesPerSecond: f.PublishesPerSecond, BytesPerSecond: f.BytesPerSecond}
		for k, digest := range f.Digests {
			d, err := hex.DecodeString(digest)
			if err != nil || len(d) != len(access.Digest{}) { // not quoted: it may be the token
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
	}
	return access.New(list)
}
