# shellcheck shell=bash
# A private PostgreSQL for tests, on a free port of 127.0.0.1. Source this file,
# as root or not, and call postgres_stop in your EXIT trap.
#
#   postgres_start     installs it from Debian if need be, starts it, and exports
#                      PGHOST, PGPORT, PGUSER, PGPASSWORD and PGDATABASE, and all
#                      of them as the URL MORTARMQ_TEST_POSTGRES
#   pgbouncer_start    puts PgBouncer in transaction mode before it, and exports
#                      the URL MORTARMQ_TEST_PGBOUNCER
#   postgres_restart   crashes it and starts it again, on the same port. A test
#                      can do that, too: bash -c postgres_restart
#   postgres_stop      stops both, and removes their files from TMPDIR

# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/root.sh"

postgres_install() {
  compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null && [ -x /usr/sbin/pgbouncer ] && return
  apt_install postgresql pgbouncer
}

# postgres_run COMMAND... runs a server's program, which would refuse root.
postgres_run() (
  cd "$POSTGRES_DIR" || exit
  PATH=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1):$PATH:/usr/sbin
  [ "$(id -u)" != 0 ] || set -- setpriv --reuid postgres --regid postgres --clear-groups "$@"
  "$@"
)

# The port is below those of outgoing connections, so it stays free in a restart.
postgres_free_port() {
  local port
  while port=$((20000 + RANDOM % 12000)) && grep -q "$(printf ':%04X ' "$port")" /proc/net/tcp*; do :; done
  echo "$port"
}

postgres_start() {
  postgres_install || return
  unset "${!PG@}"
  POSTGRES_DIR=$(mktemp -d) PGPORT=$(postgres_free_port) PGPASSWORD=$(od -An -N12 -tx1 /dev/urandom | tr -d ' ')
  postgres_started=1
  export POSTGRES_DIR PGHOST=127.0.0.1 PGPORT PGUSER=postgres PGPASSWORD PGDATABASE=postgres
  export MORTARMQ_TEST_POSTGRES=postgresql://$PGUSER:$PGPASSWORD@$PGHOST:$PGPORT/$PGDATABASE
  export -f postgres_run postgres_restart
  echo "$PGPASSWORD" >"$POSTGRES_DIR/password"
  [ "$(id -u)" != 0 ] || chown -R postgres "$POSTGRES_DIR"
  postgres_run initdb -D data -U "$PGUSER" -A scram-sha-256 --pwfile password -E UTF8 --no-locale --no-sync >/dev/null || return
  printf '%s\n' "listen_addresses = '$PGHOST'" "port = $PGPORT" "unix_socket_directories = ''" >>"$POSTGRES_DIR/data/postgresql.conf"
  postgres_restart
}

postgres_restart() {
  [ ! -e "$POSTGRES_DIR/data/postmaster.pid" ] || postgres_run pg_ctl -s -D data -t 300 -m immediate stop
  postgres_run pg_ctl -s -D data -t 300 -l postgres.log start && return
  cat "$POSTGRES_DIR/postgres.log" >&2
  return 1
}

pgbouncer_start() {
  local port
  port=$(postgres_free_port)
  export MORTARMQ_TEST_PGBOUNCER=${MORTARMQ_TEST_POSTGRES/:$PGPORT\//:$port/}
  echo "\"$PGUSER\" \"$PGPASSWORD\"" | postgres_run tee users >/dev/null
  postgres_run tee pgbouncer.ini >/dev/null <<END
[databases]
* = host=$PGHOST port=$PGPORT
[pgbouncer]
listen_addr = $PGHOST
listen_port = $port
unix_socket_dir =
auth_type = scram-sha-256
auth_file = users
pool_mode = transaction
default_pool_size = 40
server_round_robin = 1
server_login_retry = 1
logfile = pgbouncer.log
pidfile = pgbouncer.pid
END
  postgres_run pgbouncer -q -d pgbouncer.ini || return
  for _ in {1..600}; do
    postgres_run pg_isready -q -p "$port" && return
    sleep 0.1
  done
  cat "$POSTGRES_DIR/pgbouncer.log" >&2
  return 1
}

# Only the script that started the servers stops them.
postgres_stop() {
  [ -n "${postgres_started:-}" ] || return 0
  [ ! -e "$POSTGRES_DIR/pgbouncer.pid" ] || kill -KILL "$(cat "$POSTGRES_DIR/pgbouncer.pid")" || true
  postgres_run pg_ctl -s -D data -t 300 -m immediate stop || true
  rm -rf "$POSTGRES_DIR"
  unset postgres_started POSTGRES_DIR MORTARMQ_TEST_POSTGRES MORTARMQ_TEST_PGBOUNCER "${!PG@}"
}
