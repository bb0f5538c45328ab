#!/usr/bin/env bash
# pyrage 1.4.0: `encrypt_io` returns normally although writing its output has failed.
#
# The function buffers its output, and discards an error of the last write. With a small input that is the only write,
# so on a full disk the caller gets no exception and no ciphertext. With a large input, an earlier write fails, and that
# is raised. A program that writes backups this way must check the output itself.
#
# Fails if a later version behaves in another way. Needs Python 3.11 or later, and takes a few seconds.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -q --disable-pip-version-check pyrage==1.4.0
cat >"$folder/encrypt.py" <<'PYTHON'
import io

import pyrage

recipient = pyrage.x25519.Identity.generate().to_public()
for size in (100, 1_000_000):
    with open("/dev/full", "wb", buffering=0) as full:
        try:
            pyrage.encrypt_io(io.BytesIO(b"x" * size), full, [recipient])
        except Exception:
            print(f"{size} bytes: raised")
        else:
            print(f"{size} bytes: returned normally")
PYTHON
"$folder/venv/bin/python" "$folder/encrypt.py" | tee "$folder/seen"
[ "$(cat "$folder/seen")" = $'100 bytes: returned normally\n1000000 bytes: raised' ]
