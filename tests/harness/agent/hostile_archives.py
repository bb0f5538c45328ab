"""Malicious archives."""

import io
import tarfile
import zipfile
from collections.abc import Callable
from typing import Any

from trimast.agent.sandbox.fetcher.archives import EXTENDED_HEADER_BYTES_MAX


def tar(*members: tuple[str, dict[str, Any], bytes], mode: str = "w") -> bytes:
    """Return a tar archive. Each member is a name, attributes of its TarInfo, and content."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode=mode) as archive:  # type: ignore[call-overload]
        for name, attributes, data in members:
            info = tarfile.TarInfo(name)
            info.size = len(data)
            for attribute, value in attributes.items():
                setattr(info, attribute, value)
            archive.addfile(info, io.BytesIO(data))
    return buffer.getvalue()


def zipped(*members: tuple[str, int, bytes]) -> bytes:
    """Return a zip archive. Each member is a name, a mode with the file type, and content."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, mode, data in members:
            info = zipfile.ZipInfo(name)
            info.external_attr = mode << 16
            info.compress_type = zipfile.ZIP_DEFLATED
            archive.writestr(info, data)
    return buffer.getvalue()


SYM, LINK = {"type": tarfile.SYMTYPE}, {"type": tarfile.LNKTYPE}


def sym(name: str, target: str) -> tuple[str, dict[str, Any], bytes]:
    return name, {**SYM, "linkname": target}, b""


def hard(name: str, target: str) -> tuple[str, dict[str, Any], bytes]:
    return name, {**LINK, "linkname": target}, b""


def a_file(name: str, data: bytes = b"x", **attributes: Any) -> tuple[str, dict[str, Any], bytes]:
    return name, attributes, data


def special(name: str, kind: bytes) -> tuple[str, dict[str, Any], bytes]:
    return name, {"type": kind, "devmajor": 1, "devminor": 5}, b""


def large_header() -> bytes:
    """Return a valid archive whose pax header exceeds the fetcher's limit."""
    info = tarfile.TarInfo("x")
    info.pax_headers = {"comment": "x" * EXTENDED_HEADER_BYTES_MAX}
    return info.tobuf(tarfile.PAX_FORMAT) + bytes(10_240)


def negative_size() -> bytes:
    """Return an archive with a member of size -1."""
    info = tarfile.TarInfo("x")
    info.size = -1
    return info.tobuf(tarfile.GNU_FORMAT) + bytes(10_240)


TARS: dict[str, tuple[Callable[[], bytes], str]] = {
    "climbs": (lambda: tar(a_file("../evil")), "escapes"),
    "climbs later": (lambda: tar(a_file("a/../../evil")), "escapes"),
    "absolute": (lambda: tar(a_file("/tmp/evil")), "absolute"),
    "absolute directory": (lambda: tar(("/tmp/evil", {"type": b"5"}, b"")), "escapes"),
    "link to absolute": (lambda: tar(sym("l", "/etc")), "escapes"),
    "link up": (lambda: tar(sym("l", "..")), "escapes"),
    "link up later": (lambda: tar(sym("d/l", "../..")), "escapes"),
    "link up through a link": (
        lambda: tar(sym("d/e", "."), sym("l", "d/e/e/e/../../..")),
        "escapes",
    ),
    "through a link": (lambda: tar(sym("l", "d"), a_file("l/x")), "passes through a link"),
    "hard link out": (lambda: tar(hard("h", "../outside")), "escapes"),
    "hard link absolute": (lambda: tar(hard("h", "/etc/passwd")), "absolute"),
    "hard link to a link": (
        lambda: tar(sym("l", "x"), hard("h", "l")),
        "something other than a file",
    ),
    "device": (lambda: tar(special("d", tarfile.CHRTYPE)), "a device"),
    "fifo": (lambda: tar(special("f", tarfile.FIFOTYPE)), "a device, a pipe"),
    "setuid": (lambda: tar(a_file("s", mode=0o4755)), "setuid"),
    "setgid": (lambda: tar(a_file("s", mode=0o2755)), "setgid"),
    "own output": (lambda: tar(a_file("./stdout")), "reserved for the output"),
    "too deep": (lambda: tar(a_file("/".join("x" * 100))), "not a valid path"),
    "too long": (lambda: tar(a_file("x" * 300)), "File name too long"),
    "too large": (lambda: tar(a_file("x", bytes(300_000))), "exceeds the limit of 200000 bytes"),
    "too many": (
        lambda: tar(*(a_file(f"x{n}") for n in range(60))),
        "exceeds the limit of 50 entries",
    ),
    "large header": (large_header, "one of its headers is larger than"),
    "long extended header": (lambda: tar(a_file("x" * 20_000)), "larger than 16384 bytes"),
    # Recent updates of Python refuse this header before we see it.
    "negative size": (negative_size, "one of its headers|invalid offset"),
    "garbage": (lambda: bytes(range(256)) * 20, "cannot be unpacked as tar"),
    "empty": (lambda: b"", "cannot be unpacked as tar"),
}

ZIPS: dict[str, tuple[Callable[[], bytes], str]] = {
    "climbs": (lambda: zipped(("../evil", 0o100644, b"x")), "escapes"),
    "absolute": (lambda: zipped(("/tmp/evil", 0o100644, b"x")), "absolute"),
    "link out": (lambda: zipped(("l", 0o120777, b"../..")), "escapes"),
    "long link": (lambda: zipped(("l", 0o120777, b"x" * 5000)), "symlink whose target is too long"),
    "through a link": (
        lambda: zipped(("l", 0o120777, b"d"), ("l/x", 0o100644, b"x")),
        "passes through a link",
    ),
    "device": (lambda: zipped(("d", 0o020666, b"")), "a device"),
    "setuid": (lambda: zipped(("s", 0o104755, b"x")), "setuid"),
    "bomb": (
        lambda: zipped(("b", 0o100644, bytes(10_000_000))),
        "exceeds the limit of 200000 bytes",
    ),
    "many": (lambda: zipped(*((f"x{n}", 0o100644, b"") for n in range(60))), "50 entries"),
    "garbage": (lambda: b"PK\x03\x04" + bytes(500), "cannot be unpacked as zip"),
}
