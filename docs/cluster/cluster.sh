#!/bin/sh
# Three brokers on one machine, to try a cluster; nodes 4 and 5 can join it. Run it from anywhere:
#
#   cluster.sh start [N]   starts node N, or all three; flags after it go to mortarmqd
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
alive() {
  [ "$(pid "$1")" != 0 ] && kill -0 "$(pid "$1")" 2>/dev/null || return 1
  # In a container, often nobody reaps a process that has ended.
  # Its ports stay in use until its last thread is gone.
  status=/proc/$(pid "$1")/status
  ! { grep -qs '^State:.*zombie' "$status" && grep -qs '^Threads:[[:space:]]*1$' "$status"; }
}
start() {
  if alive "$1"; then return; fi
  n=$1
  shift
  "${MORTARMQD:-mortarmqd}" --config "$here/node$n.json" "$@" >>"node$n.log" 2>&1 &
  echo $! >"node$n.pid"
}
signal() { if alive "$2"; then kill "-$1" "$(pid "$2")"; fi; }
end() {
  signal "$1" "$2"
  while alive "$2"; do sleep 0.1; done
  rm -f "node$2.pid"
}

what=${1:-}
[ $# -gt 0 ] && shift
nodes=
while [ $# -gt 0 ] && [ "${1#-}" = "$1" ]; do
  nodes="$nodes $1"
  shift
done
case $what in
start) for n in ${nodes:-1 2 3}; do start "$n" "$@"; done ;;
stop) for n in ${nodes:-1 2 3}; do end TERM "$n"; done ;;
kill) for n in ${nodes:-1 2 3}; do end KILL "$n"; done ;;
pause) for n in ${nodes:-1}; do signal STOP "$n"; done ;;
resume) for n in ${nodes:-1}; do signal CONT "$n"; done ;;
status) "${MORTARMQ:-mortarmq}" --admin 127.0.0.1:7191,127.0.0.1:7192,127.0.0.1:7193 broker status --peers ;;
clean)
  for n in 1 2 3 4 5; do end KILL "$n"; done
  rm -rf node1 node2 node3 node4 node5 node?.log secret
  ;;
*)
  sed -n '2,12s/^# \{0,1\}//p' "$here/cluster.sh"
  exit 2
  ;;
esac
