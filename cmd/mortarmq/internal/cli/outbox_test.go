package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit"
)

// Goal: no part of a password is printed, however its URL is mistyped.
func TestOutboxHidesPasswords(t *testing.T) {
	addr := testkit.FreeAddr(t)
	host, port, _ := strings.Cut(addr, ":")
	t.Setenv("PGHOST", host)
	t.Setenv("PGPORT", port)
	for database, want := range map[string]int{
		"postgres://u:secret@ADDR/d":                     exitRefused,
		"postgres://ADDR/d?password=secret":              exitRefused,
		"password='a secret'":                            exitRefused,
		"password=a secret":                              exitUsage,
		"postgres://u:%secret@ADDR/d":                    exitUsage,
		"postgres://ADDR/secret@ADDR/d":                  exitUsage,
		"postgres://ADDR/d?password=secret&sslmode=some": exitUsage,
		"postgresql+psycopg://u:secret@ADDR/d?a=b":       exitRefused,
		"postgresql+asyncpg://ADDR/secret@ADDR/d":        exitUsage,
		"mysql+pymysql://u:secret@ADDR/d?a=b":            exitUsage,
	} {
		b := &broker{t: t, env: map[string]string{"MORTARMQ_DATABASE": strings.ReplaceAll(database, "ADDR", addr)}}
		o := b.runWith(t.Context(), "outbox status", nil, &bytes.Buffer{})
		help, _ := b.run("outbox relay --help")
		if o.code != want || strings.Contains(o.out+o.errs+help, "secret") {
			t.Errorf("%s: %+v", database, o)
		}
	}
}
