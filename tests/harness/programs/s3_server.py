"""An S3 server (moto) behind a proxy that fails in several ways. `make test-long` installs it."""

import os
import re
import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle
from pathlib import Path
from threading import Event, Thread
from typing import Any, Final

from tests.harness.conditions import eventually

MOTO: Final = Path(os.environ.get("MOTO_SERVER") or Path(sys.prefix) / "moto/bin/moto_server")
BUCKET: Final = "results"
KEY_ID: Final = "right-key"
FAILURES_IN_A_ROW_MAX: Final = 3
"""Without a limit, one of thousands of concurrent requests may use up its retries by chance."""
_FAILURES: Final = ("", "", "error", "", "", "drop", "", "", "throttle")


class FlakyProxy(ThreadingHTTPServer):
    """Fails every third request: with 500, with 503, or by dropping the response.

    Attributes:
        fault: "full", "read-only" or "hanging" lets all writes fail like that.
    """

    request_queue_size = 128

    def __init__(self, upstream_port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.upstream_port = upstream_port
        self.fault = ""
        self._failures = cycle(_FAILURES)
        self._streaks = Counter[str]()
        self.closed = Event()

    @property
    def environment(self) -> dict[str, str]:
        return {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.server_port}",
            "AWS_ACCESS_KEY_ID": KEY_ID,
            "AWS_SECRET_ACCESS_KEY": "secret",
        }

    def choose_failure(self, request_line: str) -> str:
        """Return how a request fails, or "" if it succeeds."""
        failure = next(self._failures)
        if not failure or self._streaks[request_line] >= FAILURES_IN_A_ROW_MAX:
            self._streaks[request_line] = 0
            return ""
        self._streaks[request_line] += 1
        return failure

    def forward(
        self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None
    ) -> tuple[int, list[tuple[str, str]], bytes]:
        signed = {"Authorization": f"AWS4-HMAC-SHA256 Credential={KEY_ID}/0/us-east-1/s3/x"}
        with closing(HTTPConnection("127.0.0.1", self.upstream_port, timeout=60)) as connection:
            connection.request(method, path, body, headers or signed)
            response = connection.getresponse()
            return response.status, response.getheaders(), response.read()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore the connections that killed agents leave."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: FlakyProxy

    def _handle(self) -> None:
        proxy, length = self.server, int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        failure = proxy.choose_failure(self.requestline)
        fault = "" if self.command == "GET" else proxy.fault
        if fault == "hanging":
            proxy.closed.wait()
        if fault == "hanging" or len(body) < length:
            self.close_connection = True
        elif not re.search(f"Credential={KEY_ID}/", self.headers.get("Authorization", "")):
            self._fail(403, "InvalidAccessKeyId")
        elif fault:
            self._fail(*{"full": (507, "StorageFull"), "read-only": (403, "AccessDenied")}[fault])
        elif failure == "error":
            self._fail(500, "InternalError")
        elif failure == "throttle":
            self._fail(503, "SlowDown")
        else:
            response = proxy.forward(self.command, self.path, body, dict(self.headers))
            self.close_connection = failure == "drop"
            if not self.close_connection:
                self._respond(*response)

    do_GET = do_PUT = do_POST = do_DELETE = _handle  # noqa: N815

    def _fail(self, status: int, code: str) -> None:
        self._respond(status, [], f"<Error><Code>{code}</Code></Error>".encode())

    def _respond(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "connection", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def flaky_s3() -> Iterator[FlakyProxy]:
    """Run a server with the empty bucket `BUCKET`."""
    assert MOTO.exists(), f"{MOTO} is missing; run: make test-long"
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]

    def is_listening() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    command = [str(MOTO), "--port", str(port)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as moto, FlakyProxy(port) as proxy:
        Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            assert eventually(is_listening)
            assert proxy.forward("PUT", f"/{BUCKET}")[0] == 200
            yield proxy
        finally:
            proxy.closed.set()
            proxy.shutdown()
            moto.kill()
