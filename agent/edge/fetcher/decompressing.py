"""Decompresses gzip, bzip2 and xz to a file, with limits for size and memory."""

import bz2
import gzip
import lzma
from collections.abc import Iterator
from typing import IO, Final

from agent.edge.fetcher.copying import CHUNK_BYTES
from agent.edge.fetcher.rules import MIB, FetchFailed
from agent.edge.fetcher.stopping import StopFlag
from agent.launcher.durable_files import write_all
from trimast.model.uri import ArchiveKind

XZ_MEMORY_BYTES_MAX: Final = 256 * MIB
"""An xz file determines how much memory its decompression needs; with xz -9 that is 65 MiB."""


def decompress(
    source: IO[bytes], kind: ArchiveKind, target: int, *, bytes_max: int, stop: StopFlag
) -> int:
    """Decompress `source` to `target`, and return the decompressed size.

    Raises FetchFailed, OSError, EOFError, Stopped, LZMAError.
    """
    written = 0
    for chunk in _read_chunks(source, kind):
        stop.check()
        written += len(chunk)
        if written > bytes_max:
            raise FetchFailed(f"its decompressed size exceeds the limit of {bytes_max} bytes")
        write_all(target, chunk)
    return written


def _read_chunks(source: IO[bytes], kind: ArchiveKind) -> Iterator[bytes]:
    if kind is ArchiveKind.TAR_XZ:
        yield from _read_xz_chunks(source)
        return
    is_bz2 = kind is ArchiveKind.TAR_BZ2
    reader = bz2.BZ2File(source) if is_bz2 else gzip.GzipFile(fileobj=source)
    while chunk := reader.read(CHUNK_BYTES):
        yield chunk


def _read_xz_chunks(source: IO[bytes]) -> Iterator[bytes]:
    """Yield the decompressed chunks of an xz file. Unlike `lzma.open`, this limits memory."""
    decompressor = lzma.LZMADecompressor(memlimit=XZ_MEMORY_BYTES_MAX)
    data = b""
    while True:
        if decompressor.eof:
            data = decompressor.unused_data.lstrip(b"\0") or source.read(CHUNK_BYTES).lstrip(b"\0")
            if not data:
                return
            decompressor = lzma.LZMADecompressor(memlimit=XZ_MEMORY_BYTES_MAX)
        elif decompressor.needs_input:
            data = source.read(CHUNK_BYTES)
            if not data:
                raise EOFError("unexpected end of file")
        else:
            data = b""
        yield decompressor.decompress(data, CHUNK_BYTES)
