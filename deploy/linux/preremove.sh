#!/bin/sh
# Stops both services when the package is removed. The data and its user stay.
set -e

# For a removal dpkg passes "remove", and rpm 0. Anything else is an upgrade.
case "$1" in
remove | 0) ;;
*) exit 0 ;;
esac
if [ -d /run/systemd/system ]; then
  systemctl disable --now mortarmq-backup mortarmq
fi
