#!/bin/sh
# Three brokers on one machine, to try a cluster. Run it from anywhere:
#
#   cluster.sh start [N]   starts node N, or all three
#   cluster.sh stop [N]    stops it in order: a leader hands over first
#   cluster.sh kill [N]    ends it as a crash does
#   cluster.sh pause N     stops its process without a word; resume N continues it
#   cluster.sh status      shows each node as the leader sees it
#   cluster.sh clean       removes all data
#
# MORTARMQD and MORTARMQ are the programs, `mortarmqd` and `mortarmq` by
# default. DIR is where the data goes, ./cluster-data by default.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
dir=${DIR:-./cluster-data}
mkdir -p "$dir"
cd "$dir"
[ -f secret ] || (umask 077 && od -An -tx1 -N32 /dev/urandom | tr -d ' \n' >secret)

pid() { cat "node$1.pid" 2>/dev/null || echo 0; }
alive() { [ "$(pid "$1")" != 0 ] && kill -0 "$(pid "$1")" 2>/dev/null; }
start() {
  if alive "$1"; then return; fi
  "${MORTARMQD:-mortarmqd}" --config "$here/node$1.json" >>"node$1.log" 2>&1 &
  echo $! >"node$1.pid"
}
signal() { if alive "$2"; then kill "-$1" "$(pid "$2")"; fi; }
stop() {
  signal TERM "$1"
  while alive "$1"; do sleep 0.1; done
}

what=${1:-}
[ $# -gt 0 ] && shift
[ $# -gt 0 ] || set -- 1 2 3
case $what in
start) for n in "$@"; do start "$n"; done ;;
stop) for n in "$@"; do stop "$n"; done ;;
kill) for n in "$@"; do signal KILL "$n"; done ;;
pause) signal STOP "$1" ;;
resume) signal CONT "$1" ;;
status) "${MORTARMQ:-mortarmq}" --admin 127.0.0.1:7191,127.0.0.1:7192,127.0.0.1:7193 broker status --peers ;;
clean)
  for n in 1 2 3; do signal KILL "$n"; done
  rm -rf node1 node2 node3 node?.log node?.pid secret
  ;;
*)
  sed -n '2,14s/^# \{0,1\}//p' "$here/cluster.sh"
  exit 2
  ;;
esac
