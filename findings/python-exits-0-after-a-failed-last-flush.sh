#!/usr/bin/env bash
# Python 3.11.9: a script whose whole output is lost on a full disk can exit with 0.
#
# A batch system takes exit code 0 for a complete result. With stdout on /dev/full, a script that prints 10 lines of
# 100 bytes exits with 120, and reports "No space left on device". With 60 lines, it exits with 0 and an empty stderr.
#
# Fails if that changes. Needs micromamba and Linux.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
micromamba create -q -y -p "$directory/env" -c conda-forge --override-channels python=3.11.9 >/dev/null

check() {
    local lines=$1 expected=$2 code=0
    echo "for _ in range($lines): print('x' * 99)" >"$directory/report.py"
    "$directory/env/bin/python" -I "$directory/report.py" >/dev/full 2>"$directory/stderr" || code=$?
    echo "$lines lines: exit code $code, stderr: $(tail -1 "$directory/stderr")"
    [ "$code" = "$expected" ]
}

check 10 120
check 60 0
[ ! -s "$directory/stderr" ]
