#!/bin/sh
# Starts and restarts nothing: of several masters, only one may restart at a time.
set -e
getent passwd trimast >/dev/null ||
    useradd --system --user-group --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin trimast
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
