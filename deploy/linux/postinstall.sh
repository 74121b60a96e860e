#!/bin/sh
# Runs after the deb or the rpm was installed or upgraded.
#
# It starts nothing. A first start would make the directory of a single node,
# which a node of a cluster refuses. A restart after an upgrade would raise the
# format version before the operator could pin it.
set -e

getent group mortarmq >/dev/null || groupadd --system mortarmq
getent passwd mortarmq >/dev/null ||
  useradd --system --gid mortarmq --home-dir /var/lib/mortarmq --no-create-home \
    --shell /usr/sbin/nologin --comment "MortarMQ broker" mortarmq

if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
  # An old command could not read what the upgraded broker writes.
  systemctl try-restart mortarmq-backup || true
  if systemctl --quiet is-active mortarmq; then
    echo "The old mortarmqd still runs. Read /usr/share/doc/mortarmq/docs/operate/upgrading.md, then: systemctl restart mortarmq"
    exit 0
  fi
fi
echo "Configure MortarMQ in /etc/mortarmq/mortarmq.json, then: systemctl enable --now mortarmq"
