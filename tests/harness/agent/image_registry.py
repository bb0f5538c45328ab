"""A registry with one image, whose layers arrive when a test permits it."""

import gzip
import hashlib
import io
import json
import shutil
import socket
import tarfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

MANIFEST_TYPE: Final = "application/vnd.oci.image.manifest.v1+json"


class ImageRegistry(ThreadingHTTPServer):
    """Serves `parts`, which are from `build_image`.

    Attributes:
        admit: Receives the number of a requested layer, and may block. False denies the request.
    """

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.image = f"{self.address}/large"
        self.parts = build_image()
        self.admit: Callable[[int], bool] = lambda _number: True


class _Handler(BaseHTTPRequestHandler):
    server: ImageRegistry

    def handle(self) -> None:
        with suppress(OSError):  # The pull was stopped.
            if self.connection.recv(1, socket.MSG_PEEK) == b"G":  # podman tries TLS first.
                super().handle()

    def do_GET(self) -> None:
        name = self.path.rpartition("/")[2]
        layers = [layer["digest"] for layer in json.loads(self.server.parts["latest"])["layers"]]
        if name in layers and not self.server.admit(layers.index(name)):
            self.send_error(404)
            return
        body = self.server.parts.get(name, b"")
        self.send_response(200)
        self.send_header("Content-Type", MANIFEST_TYPE)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_arguments: Any) -> None:
        pass


@contextmanager
def start_registry() -> Iterator[ImageRegistry]:
    with ImageRegistry() as registry:
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        try:
            yield registry
        finally:
            registry.shutdown()


def build_image(layer_bytes: Sequence[int] = ()) -> dict[str, bytes]:
    """Return the manifest and the blobs of an image with busybox, by tag and digest.

    Args:
        layer_bytes: The sizes of further layers.
    """
    parts: dict[str, bytes] = {}

    def add(kind: str, data: bytes) -> dict[str, object]:
        parts[_digest(data)] = data
        media_type = f"application/vnd.oci.image.{kind}"
        return {"mediaType": media_type, "digest": _digest(data), "size": len(data)}

    layers: list[object] = []
    diff_ids: list[str] = []
    for archive in _pack_layers(layer_bytes):
        layers.append(add("layer.v1.tar+gzip", gzip.compress(archive, compresslevel=1, mtime=0)))
        diff_ids.append(_digest(archive))
    settings = {"os": "linux", "rootfs": {"type": "layers", "diff_ids": diff_ids}}
    config = add("config.v1+json", json.dumps(settings).encode())
    manifest = {"schemaVersion": 2, "config": config, "layers": layers}
    parts["latest"] = json.dumps(manifest).encode()
    add("manifest.v1+json", parts["latest"])
    return parts


def _pack_layers(layer_bytes: Sequence[int]) -> Iterator[bytes]:
    files = io.BytesIO()
    with tarfile.open(fileobj=files, mode="w", dereference=True) as archive:
        for name in ("bin/busybox", "bin/sh"):
            archive.add(str(shutil.which("busybox")), name)
        archive.addfile(tarfile.TarInfo("etc/passwd"))
    yield files.getvalue()
    for number, size_bytes in enumerate(layer_bytes):
        member = tarfile.TarInfo(f"data-{number}")
        member.size = size_bytes
        files = io.BytesIO()
        with tarfile.open(fileobj=files, mode="w") as archive:
            archive.addfile(member, io.BytesIO(bytes(size_bytes)))
        yield files.getvalue()


def _digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"
