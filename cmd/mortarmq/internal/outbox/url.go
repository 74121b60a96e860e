package outbox

import (
	"cmp"
	"errors"
	"io/fs"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

var (
	// strayAt matches a URL whose password may have an unescaped delimiter. A
	// part of it would be taken for the host or the database, which errors
	// name.
	strayAt = regexp.MustCompile(`^\w+://.*[/?#@].*@`)
	// driverScheme matches the schemes of SQLAlchemy and GeoDjango.
	driverScheme = regexp.MustCompile(`^(postgres(ql)?\+\w+|postgis)://`)
	// asyncpgSSL matches asyncpg's spelling of sslmode.
	asyncpgSSL = regexp.MustCompile(`([?&])ssl=(disable|allow|prefer|require|verify-ca|verify-full)\b`)
)

// driverParameters tune the connections of an application. A relay has its own
// pool and timeouts, and pgx would send these to the server, which refuses
// them. None may bear on security: such a parameter has to stay an error.
var driverParameters = []string{
	// libpq
	"keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "fallback_application_name", "load_balance_hosts", "sslcompression",
	// Prisma
	"connection_limit", "pool_timeout", "socket_timeout", "pgbouncer", "statement_cache_size", "max_connection_lifetime", "max_idle_connection_lifetime",
	// SQLAlchemy with asyncpg
	"prepared_statement_cache_size", "async_fallback", "command_timeout",
	// pg and postgres.js
	"uselibpqcompat", "query_timeout", "max", "idle_timeout", "max_lifetime", "prepare",
}

// parseURL takes a URL or keywords as an application has them. searchPath is ""
// unless they name a schema.
func parseURL(database string) (config *pgxpool.Config, searchPath string, err error) {
	database = driverScheme.ReplaceAllString(database, "postgresql://")
	scheme, _, hasScheme := strings.Cut(database, "://")
	isURL := hasScheme && !strings.Contains(scheme, "=")
	if path, query, ok := strings.Cut(database, "?"); isURL && ok && !strings.Contains(query, "sslmode=") {
		database = path + asyncpgSSL.ReplaceAllString("?"+query, "${1}sslmode=$2")
	}

	config, err = pgxpool.ParseConfig(database)
	if file, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, "", file
	}
	// pgx would take another scheme for a keyword, which the server echoes.
	otherScheme := isURL && scheme != "postgres" && scheme != "postgresql"
	if err != nil || otherScheme || strayAt.MatchString(database) {
		// pgx cannot hide a password in text that it cannot parse.
		return nil, "", errors.New("the database's URL or a PG* variable is malformed: write postgresql://USER:PASSWORD@HOST:PORT/NAME, " +
			"and percent-encode any of @ / ? # % in its parts")
	}

	parameters := config.ConnConfig.RuntimeParams
	if schema := parameters["schema"]; schema != "" {
		searchPath = pgx.Identifier{schema}.Sanitize()
	}
	delete(parameters, "schema")
	for _, name := range driverParameters {
		delete(parameters, name)
	}
	if mode := parameters["gssencmode"]; mode == "disable" || mode == "prefer" {
		delete(parameters, "gssencmode")
	}
	parameters["client_encoding"] = "UTF8"
	parameters["application_name"] = cmp.Or(parameters["application_name"], "mortarmq outbox")
	return config, searchPath, nil
}
