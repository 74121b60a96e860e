#!/usr/bin/env bash
# Writes the man pages and the shell completions into DIR. Both come from the
# programs themselves, so they cannot get out of date.
set -euo pipefail
out=${1:?usage: generate.sh DIR}
here=$(cd "$(dirname "$0")" && pwd)
bin=$(mktemp -d)
trap 'rm -rf "$bin"' EXIT
CGO_ENABLED=0 go build -o "$bin/" "$here/../../cmd/mortarmq" "$here/../../cmd/mortarmqd"

rm -rf "$out/man" "$out/completions"
mkdir -p "$out/man" "$out/completions"
for shell in bash zsh fish powershell; do
  "$bin/mortarmq" completion $shell >"$out/completions/mortarmq.${shell/powershell/ps1}"
done

# page NAME SECTION SUMMARY SEE_ALSO turns the help on its input into a page.
page() {
  awk -v name="$1" -v section="$2" -v summary="$3" -v also="$4" \
    -v date="$(git -C "$here" log -1 --format=%cs)" -f "$here/man.awk" | gzip -9n >"$out/man/$1.$2.gz"
}

# pages SUMMARY [WORD...] writes the pages of a command and its subcommands.
pages() {
  local summary=$1 help name word rest also="mortarmq(1), mortarmqd(8)"
  shift
  help=$("$bin/mortarmq" "$@" --help)
  name=$(echo mortarmq "$@" | tr ' ' -)
  [ $# -gt 0 ] || also="mortarmqd(8)"
  while read -r word rest; do
    case $word in help | completion) continue ;; esac
    pages "$rest" "$@" "$word"
    also+=", $name-$word(1)"
  done < <(sed -n '/^Available Commands:/,/^$/{/^ /p;}' <<<"$help")
  page "$name" 1 "$summary" "$also" <<<"$help"
}
pages "manage a MortarMQ broker, and publish and consume messages"

{
  printf 'Usage:\n  mortarmqd [flags]\n\n'
  "$bin/mortarmqd" --help | awk '/^ +-/ && !flags++ { print "Flags:" } 1'
} | page mortarmqd 8 "the MortarMQ message broker" "mortarmq(1)"
