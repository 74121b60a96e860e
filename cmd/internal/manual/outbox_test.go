//go:build linux || darwin

package manual

import "os"

// withPostgres gives a script a new database on the server of .ci/outbox.
func withPostgres() string {
	if os.Getenv("MORTARMQ_TEST_POSTGRES") == "" {
		return "skip 'it needs PostgreSQL: run .ci/outbox'"
	}
	script := "export"
	for _, name := range []string{"PGHOST", "PGPORT", "PGUSER", "PGPASSWORD"} {
		script += " " + name + "=" + os.Getenv(name)
	}
	return script + " PGDATABASE=manual_$$; createdb"
}

func init() {
	sessions = append(sessions, session{name: "outbox", page: "docs/guide/outbox.md", script: withPostgres() + `
		mortarmqd & serving
		{Set it up 1}
		{Set it up 2}
		{Give a row options 1}
		{Mend a parked row 1}
		await 'mortarmq outbox status' 'mail?0?1*'
		{Mend a parked row 2}
		{Mend a parked row 3}
		await 'mortarmq outbox status' ''
		mortarmq work mail --until-end -- cat
		mortarmq jobs list billing`,
		prints: []string{"mail\t0\t1\t0\ta priority is lowest", "urgent", "hello", "\tdelayed\t", "shop.charge"}})
}
