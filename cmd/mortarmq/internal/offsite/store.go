package offsite

import (
	"context"
	"iter"
)

// Store is the part of a bucket below a prefix. Each call sees the effects of
// all that have returned, and retries passing failures by itself.
type Store interface {
	// Put stores an object whole or not at all, and returns its Tag.
	Put(ctx context.Context, key string, data []byte) (tag string, err error)
	// Create is like Put, but its error matches fs.ErrExist if the key is
	// taken. The call's own first try may have taken it.
	Create(ctx context.Context, key string, data []byte) error
	// Get returns an error that matches fs.ErrNotExist for a missing object.
	Get(ctx context.Context, key string) ([]byte, error)
	// Delete succeeds for a missing object, too.
	Delete(ctx context.Context, key string) error
	// List returns the names in dir, in rising order. dir is empty or ends
	// with a slash, as do the names of the directories in it.
	List(ctx context.Context, dir string) iter.Seq2[Object, error]
	// URL names an object for the user.
	URL(key string) string
}

// Object is an entry of a list.
type Object struct {
	Name string
	Tag  string // it changes with the content
}

// transfersMax is how many requests for chunks are under way at once.
const transfersMax = 8
