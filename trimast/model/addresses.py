"""Parses hosts, addresses and web origins, without asking the network."""

import re
from collections.abc import Iterable
from functools import lru_cache
from ipaddress import ip_address
from typing import Final
from urllib.parse import urlsplit

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_HOSTNAME: Final = r"([\w-]{1,63}\.)*[\w-]{1,63}\.?"


@lru_cache(maxsize=4096)
def address_in(hostname: str) -> str | None:
    """Return the host as a normalized IP address, or None if it is a name."""
    try:
        return str(ip_address(hostname))
    except ValueError:
        return None


def is_host(text: str) -> bool:
    """Return whether the text is a hostname or an IP address, without a port."""
    if text.startswith("[") and text.endswith("]"):
        return ":" in text and address_in(text[1:-1]) is not None
    if address_in(text) is not None:
        return True
    is_numeric = text.replace(".", "").isdecimal()
    return not is_numeric and re.fullmatch(_HOSTNAME, text, re.ASCII) is not None


def is_loopback(hostname: str) -> bool:
    """Return whether the host is a loopback address."""
    address = address_in(hostname)
    if address is None:
        # Other names may resolve to another address later.
        return hostname == "localhost"
    return ip_address(address).is_loopback


def is_wildcard(host: str) -> bool:
    """Return whether a server that listens on this host listens on every address."""
    return host == "" or address_in(host) in {"0.0.0.0", "::"}


def join_host_port(host: str, port: int) -> str:
    """Return `host:port`, with an IPv6 address in brackets."""
    if ":" in host and not host.startswith("["):
        return f"[{host}]:{port}"
    return f"{host}:{port}"


def local_host(bound: str) -> str:
    """Return the host at which this machine reaches its own server that listens on `bound`."""
    if is_wildcard(bound):
        return "127.0.0.1"
    return bound


def split_host_port(address: str) -> tuple[str, int]:
    """Return the host, without brackets, and the port of `host:port`, or raise ValueError."""
    written, _, port = address.rpartition(":")
    if ":" in written and not (written.startswith("[") and is_host(written)):
        raise ValueError(f"{address!r} should be host:port, and for IPv6 like [fd00::1]:5052")
    if not written or not port.isdecimal() or not 0 < int(port) < 65_536:
        raise ValueError(f"{address!r} should be host:port")
    return host_in(address), int(port)


def host_in(address: str) -> str:
    """Return the host of a `host:port` address without brackets, or "" if it has none."""
    return address.rpartition(":")[0].removeprefix("[").removesuffix("]")


def parse_host(text: str) -> str:
    """Return a host name or a normalized IP address without brackets, or raise ValueError."""
    if not is_host(text):
        raise ValueError(
            f"{text!r} is not a host name or an IP address without a port "
            "(examples: m1.example.org, 10.0.0.1, fd00::1)"
        )
    return address_in(text.strip("[]")) or text


def parse_ip_and_port(setting: str, text: str, default_port: int) -> tuple[str, int]:
    """Parse `10.0.0.2`, `10.0.0.2:5353`, `::1` or `[::1]:5353`, or raise ValueError."""
    if address_in(text) is not None:
        return text, default_port
    host, _, port = text.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if address_in(host) is None or not port.isdecimal() or not 0 < int(port) < 65_536:
        raise ValueError(f"{setting} must be like 10.0.0.2 or 10.0.0.2:5353, not {text!r}")
    return host, int(port)


def origin_of(url: str) -> str | None:
    """Return the origin of a URL as browsers send it (scheme, host and port), or None."""
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        return None
    if parts.scheme not in _DEFAULT_PORTS or not parts.hostname or "@" in parts.netloc:
        return None
    host = parts.hostname
    if ":" in host:
        host = f"[{host}]"
    if port is None or port == _DEFAULT_PORTS[parts.scheme]:
        return f"{parts.scheme}://{host}"
    return f"{parts.scheme}://{host}:{port}"


def check_origins(setting: str, origins: Iterable[str]) -> None:
    """Raise ValueError unless every origin has the form that browsers send."""
    for origin in origins:
        if origin_of(origin) != origin:
            raise ValueError(
                f"{setting} must contain origins such as http://10.0.0.1:5050, not {origin!r}"
            )
