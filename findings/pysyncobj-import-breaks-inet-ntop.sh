#!/usr/bin/env bash
# pysyncobj 0.3.17: importing the package breaks `socket.inet_ntop` for the whole process on Linux.
#
# It installs a replacement that is meant for Windows on every platform. Unrelated code that formats an address then
# fails, such as `psutil.net_connections`. Seen:
#
#     before the import: 127.0.0.1
#     after the import: TypeError: not_windows() takes 0 positional arguments but 5 were given
#
# Fails if it behaves in another way.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install -q --disable-pip-version-check pysyncobj==0.3.17
"$directory/bin/python" - <<'PYTHON'
import socket

packed = bytes([127, 0, 0, 1])
print("before the import:", socket.inet_ntop(socket.AF_INET, packed))
import pysyncobj

try:
    socket.inet_ntop(socket.AF_INET, packed)
except TypeError as error:
    print("after the import: TypeError:", error)
else:
    raise SystemExit("socket.inet_ntop works")
PYTHON
