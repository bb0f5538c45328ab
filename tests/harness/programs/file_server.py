"""A web server with TLS for a directory: downloads, a package index, and the objects of S3."""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread


class FileServer(ThreadingHTTPServer):
    """Serves the files below `root`.

    Attributes:
        requests: The method and the target of each request.
    """

    def __init__(self, root: Path, tls: ssl.SSLContext) -> None:
        super().__init__(("127.0.0.1", 0), partial(_Handler, directory=str(root)))
        self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.root = root
        self.url = f"https://localhost:{self.server_port}"
        self.requests: list[str] = []


class _Handler(SimpleHTTPRequestHandler):
    server: FileServer

    def do_PUT(self) -> None:
        path = Path(self.translate_path(self.path))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_DELETE(self) -> None:
        Path(self.translate_path(self.path)).unlink(missing_ok=True)
        self.send_response(204)
        self.end_headers()

    def end_headers(self) -> None:
        self.send_header("ETag", '"1"')
        super().end_headers()

    def log_message(self, *_arguments: object) -> None:
        self.server.requests.append(f"{self.command} {self.path}")


@contextmanager
def serve_files(root: Path, tls: ssl.SSLContext) -> Iterator[FileServer]:
    with FileServer(root, tls) as server:
        Thread(target=server.serve_forever, args=(0.001,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
