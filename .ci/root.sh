# shellcheck shell=bash
# The only way in which our scripts become root. Source this file.

# as_root COMMAND... asks before it uses sudo, unless CI is true, as on a hosted runner.
as_root() {
  if [ "$(id -u)" = 0 ]; then
    "$@"
    return
  fi
  local answer=
  case ${CI:-} in
  true | 1) answer=y ;;
  # The standard streams may be redirected to a log.
  *) { printf 'Run this with sudo?\n  %s\n[y/N] ' "$*" >/dev/tty && read -r answer </dev/tty; } 2>/dev/null || true ;;
  esac
  case $answer in
  y | Y | yes) sudo -E env "PATH=$PATH" "$@" ;;
  *) echo "this needs root, so run it yourself or set CI=true: $*" >&2 && return 1 ;;
  esac
}

# apt_install PACKAGE...
apt_install() {
  local apt='apt-get -qq -o DPkg::Lock::Timeout=600'
  # The PATH of a user may lack the programs that dpkg needs.
  PATH=$PATH:/usr/sbin:/sbin DEBIAN_FRONTEND=noninteractive as_root sh -c "$apt update && $apt install -y --no-install-recommends $*" >/dev/null
}
