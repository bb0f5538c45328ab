#!/usr/bin/env bash
# obstore 0.12.1: passing any `client_options` discards the options from variables such as AWS_PROXY_URL.
#
# Other settings from the environment are merged with the arguments. So a program that only sets a timeout no longer
# uses the proxy that its user has configured, and gets no error.
#
# Fails if a later version behaves in another way. Needs Python 3.11 or later, and takes a few seconds.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory/venv"
"$directory/venv/bin/pip" install -q --disable-pip-version-check obstore==0.12.1
env -i "$directory/venv/bin/python" - <<'PYTHON' | tee "$directory/seen"
import os
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from obstore.store import S3Store


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        print(self.server.role)
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")


for variable, role in (("AWS_ENDPOINT_URL", "direct"), ("AWS_PROXY_URL", "proxy")):
    server = HTTPServer(("127.0.0.1", 0), Handler)
    server.role = role
    threading.Thread(target=server.serve_forever, daemon=True).start()
    os.environ[variable] = f"http://127.0.0.1:{server.server_port}"
os.environ.update(AWS_ALLOW_HTTP="true", AWS_SKIP_SIGNATURE="true")
S3Store("bucket").get("key")
S3Store("bucket", client_options={"timeout": "1m", "allow_http": True}).get("key")
PYTHON
[ "$(cat "$directory/seen")" = $'proxy\ndirect' ]
