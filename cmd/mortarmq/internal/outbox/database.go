package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	connectionsMax   = 4 // and one for the lease
	connectTimeout   = 10 * time.Second
	statementTimeout = time.Minute
	// connectionAgeMax limits the time on a server that still takes writes
	// after its address has moved to another.
	connectionAgeMax = 30 * time.Second
)

// Access says which servers will do.
type Access bool

// The kinds of access.
const (
	ReadOnly  Access = false // also a standby
	ReadWrite Access = true
)

var (
	errReadOnly    = errors.New("the server is read-only, and the outbox needs the primary")
	errReconnected = errors.New("the server was read-only or did not answer, so its connections were closed")
)

// purpose selects a pool. The lease has its own, so that a renewal does not
// wait behind the lanes.
type purpose int

const (
	forRows purpose = iota
	forLease
)

// connections are given up together, because what one of them finds out about
// its server holds for the others.
type connections struct {
	pools [2]*pgxpool.Pool // by purpose
	ctx   context.Context  // ends their statements
	end   context.CancelFunc
}

func newConnections(config *pgxpool.Config) *connections {
	c := &connections{}
	c.ctx, c.end = context.WithCancel(context.Background())
	for p, size := range []int32{forRows: connectionsMax, forLease: 1} {
		sized := config.Copy()
		sized.MaxConns = size
		c.pools[p], _ = pgxpool.NewWithConfig(c.ctx, sized) // it refuses only a size below 1
	}
	return c
}

func (c *connections) close() {
	c.end()
	for _, pool := range c.pools {
		pool.Close()
	}
}

// database runs statements on the server to which an address leads now.
type database struct {
	config     *pgxpool.Config
	searchPath string // "" leaves that of the session
	access     Access

	mu      sync.Mutex
	current *connections
}

func openDatabase(url string, access Access) (*database, error) {
	config, searchPath, err := parseURL(url)
	if err != nil {
		return nil, err
	}
	if !strings.Contains(url, "pool_max_conn_lifetime=") {
		config.MaxConnLifetime = connectionAgeMax
	}
	conn := config.ConnConfig
	conn.DefaultQueryExecMode = pgx.QueryExecModeExec // invariant 5
	conn.ConnectTimeout = cmp.Or(conn.ConnectTimeout, connectTimeout)
	if access == ReadWrite && conn.ValidateConnect == nil {
		conn.ValidateConnect = requireWriter
	}
	return &database{config: config, searchPath: searchPath, access: access, current: newConnections(config)}, nil
}

// requireWriter makes pgx go on to the next host or address after a standby.
func requireWriter(ctx context.Context, conn *pgconn.PgConn) error {
	results, err := conn.Exec(ctx, "SELECT WHERE current_setting('transaction_read_only')::bool").ReadAll()
	if err == nil && results[0].CommandTag.RowsAffected() > 0 {
		return errReadOnly
	}
	return err
}

func (d *database) connections() *connections {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.current
}

// replace gives up old, unless another statement has done so.
func (d *database) replace(old *connections) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current == old {
		d.current = newConnections(d.config)
		go old.close() // pgx waits up to 15 s for a silent server
	}
}

// begin adds the statement that each transaction needs before it names a table.
func (d *database) begin(b *pgx.Batch) {
	const sql = `
		SELECT current_setting('transaction_read_only')::bool,
			set_config('search_path', coalesce(nullif($1, ''), current_setting('search_path')), true)`
	b.Queue(sql, d.searchPath).QueryRow(func(row pgx.Row) error {
		var readOnly bool
		err := row.Scan(&readOnly, nil)
		if readOnly && d.access == ReadWrite {
			return errReadOnly // invariant 6
		}
		return err
	})
}

// send runs a transaction in one round trip.
func (d *database) send(ctx context.Context, p purpose, b *pgx.Batch) error {
	c := d.connections()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()

	err := c.pools[p].SendBatch(ctx, b).Close()
	// A statement about rows may be slow on a sound server.
	isSilent := p == forLease && ctx.Err() == context.DeadlineExceeded
	switch {
	case err == nil:
		return nil
	case c.ctx.Err() != nil:
		err = errReconnected
	case isSilent || errors.Is(err, errReadOnly):
		d.replace(c)
	}
	return explain(err)
}

// useIndexes precedes each query. The table's statistics mostly say that it
// is empty, and then the planner would sort a whole backlog for each batch.
const useIndexes = `
	SELECT set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
		set_config('enable_sort', 'off', true), set_config('jit', 'off', true), set_config('lock_timeout', '2s', true)`

// query runs one statement. The fields of T are its columns.
func query[T any](ctx context.Context, d *database, p purpose, sql string, args ...any) (all []T, err error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	var b pgx.Batch
	d.begin(&b)
	b.Queue(useIndexes)
	b.Queue(sql, args...).Query(func(rows pgx.Rows) (err error) {
		all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[T])
		return err
	})
	if err := d.send(ctx, p, &b); err != nil {
		return nil, err
	}
	return all, nil
}

// explain says where an error is from, and what to do about a missing table.
func explain(err error) error {
	const undefinedTable = "42P01"
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == undefinedTable {
		return fmt.Errorf("PostgreSQL: %w; to create the tables, run: mortarmq outbox schema | psql", err)
	}
	return fmt.Errorf("PostgreSQL: %w", err)
}

// isMisconfigured reports whether the password, the database's name, a table or
// a privilege is wrong.
func isMisconfigured(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (strings.HasPrefix(e.Code, "28") || strings.HasPrefix(e.Code, "3D") || strings.HasPrefix(e.Code, "42"))
}
