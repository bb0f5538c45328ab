"""The directory that holds a process's certificate, key and trusted authorities."""

import json
import os
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.process.service_account import open_account_directory

FRESH_S: Final = 3_600.0
"""The time for which the stored addresses of the masters count as current.

After that, a client also checks its certificate, of which one from sign-on lasts 12 hours.
"""
AUTHORITIES_HEADER: Final = "trimast-authorities"
"""The response header with the SHA-256 of the authorities that a master trusts, in hexadecimal."""
MASTERS_HEADER: Final = "trimast-masters"
"""The response header with the `Addresses` of all masters, as JSON."""
NAMES_HEADER: Final = "trimast-names"
"""The response header with the DNS names of the cluster, separated by spaces."""

Addresses = Mapping[str, Mapping[str, str]]
"""The "grpc" and "http" host:port addresses of each master, by id."""


def write_identity(
    directory: Path,
    *,
    authorities_pem: bytes,
    certificate_pem: bytes,
    key_pem: bytes | None = None,
    masters: Addresses | None = None,
    names: Sequence[str] = (),
) -> None:
    """Write an identity directory, or raise OSError.

    If `key_pem` or `masters` is None, or `names` is empty, the existing file is kept.
    """
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if key_pem is not None:
        write_private(directory / KEY_FILE, key_pem)
    if masters is not None:
        write_masters(directory, masters)
    if names:
        write_private(directory / NAMES_FILE, "\n".join(names).encode())
    write_private(directory / CA_FILE, authorities_pem)
    # The certificate is written last, so that a reader who sees it also finds its key.
    write_private(directory / CERTIFICATE_FILE, certificate_pem)


def write_masters(directory: Path, masters: Addresses) -> None:
    """Store the addresses of the masters, and remember those that they replace. Raises OSError."""
    current = {address for master in masters.values() for address in master.values()}
    stored = masters_in(directory).values()
    previous = [master.get(port, "") for master in stored for port in ("grpc", "http")]
    if gone := [address for address in previous if address not in current]:
        former = list(dict.fromkeys([*gone, *former_masters_in(directory)]))[:FORMER_MASTERS_MAX]
        write_private(directory / FORMER_MASTERS_FILE, "\n".join(former).encode())
    write_private(directory / MASTERS_FILE, json.dumps(masters, indent=2).encode())


def former_masters_in(directory: Path) -> list[str]:
    """Return the addresses that masters of this cluster once had, newest first."""
    return _read_addresses(directory, FORMER_MASTERS_FILE)


def cluster_names_in(directory: Path) -> list[str]:
    """Return the DNS names of the cluster, each with the masters' HTTP port."""
    return _read_addresses(directory, NAMES_FILE)


def save_cluster_names(directory: Path, names: Sequence[str]) -> None:
    """Store the DNS names of the cluster if there are any, unless the directory is read-only."""
    if names and list(names) != cluster_names_in(directory):
        with suppress(OSError):
            write_private(directory / NAMES_FILE, "\n".join(names).encode())


def _read_addresses(directory: Path, name: str) -> list[str]:
    try:
        # `write_masters` copies this content into a file that the directory's owner can read. If
        # root followed a symbolic link here, the owner could read any file that way.
        with open_account_directory(directory) as parent:
            descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW, dir_fd=parent)
        with open(descriptor, encoding="utf-8") as file:
            return file.read().split()
    except OSError, ValueError:
        return []


def write_balancer(directory: Path, address: str) -> None:
    """Store the address of a load balancer in front of the masters, or "". Raises OSError."""
    if address != balancer_in(directory):
        write_private(directory / BALANCER_FILE, address.encode())


def balancer_in(directory: Path) -> str:
    """Return the HTTP address of the load balancer through which a user has logged in, or ""."""
    return next(iter(_read_addresses(directory, BALANCER_FILE)), "")


def write_private(path: Path, content: bytes | Iterable[bytes]) -> None:
    """Replace a file atomically with one that only its owner can read. Raises OSError.

    A master and the commands of root share an identity directory. So each process has its own
    draft, and root gives the file to the owner of a private directory.
    """
    draft = f".{path.name}.{os.getpid()}.new"
    with open_account_directory(path.parent) as directory:
        try:
            _remove(directory, draft)
            _write_new(directory, draft, content)
            os.replace(draft, path.name, src_dir_fd=directory, dst_dir_fd=directory)
        except OSError as error:
            raise OSError(error.errno, error.strerror, str(path)) from None
        finally:
            _remove(directory, draft)
        os.fsync(directory)


def _remove(directory: int, name: str) -> None:
    with suppress(OSError):
        os.unlink(name, dir_fd=directory)


def _write_new(directory: int, name: str, content: bytes | Iterable[bytes]) -> None:
    chunks = [content] if isinstance(content, bytes) else content
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    with open(os.open(name, flags, 0o600, dir_fd=directory), "wb") as file:
        parent = os.fstat(directory)
        if os.geteuid() == 0 and parent.st_uid != 0 and not parent.st_mode & 0o077:
            os.fchown(file.fileno(), parent.st_uid, parent.st_gid)
        file.writelines(chunks)
        file.flush()
        os.fsync(file.fileno())


def are_fresh(directory: Path) -> bool:
    """Return whether a leader has confirmed the addresses of the masters within an hour."""
    try:
        age_s = time.time() - (directory / MASTERS_FILE).stat().st_mtime
    except OSError:
        return False
    # A date in the future must not suspend the renewal of the certificate until then.
    return abs(age_s) < FRESH_S


def has_authorities(directory: Path, digest: str) -> bool:
    """Return whether the stored authorities match a value of `AUTHORITIES_HEADER`."""
    from hashlib import sha256  # Commands without a certificate do not need it.

    try:
        return sha256((directory / CA_FILE).read_bytes()).hexdigest() == digest
    except OSError:
        return False


def read_authorities(directory: Path) -> bytes:
    """Return the trusted authorities in PEM format, or b"" if they cannot be read."""
    try:
        return (directory / CA_FILE).read_bytes()
    except OSError:
        return b""


def trusts_any_of(directory: Path, authorities_pem: bytes) -> bool:
    """Return whether the directory shares an authority with this bundle, as within one cluster."""
    trusted, offered = (
        set(map(bytes.strip, pem.split(b"-----END CERTIFICATE-----")))
        for pem in (read_authorities(directory), authorities_pem)
    )
    # Both sets may contain the empty remainder after the last certificate, which `any` ignores.
    return any(trusted & offered)


def masters_in(directory: Path) -> dict[str, dict[str, str]]:
    """Return the stored addresses of the masters, or {} if there are none."""
    try:
        masters: dict[str, dict[str, str]] = json.loads((directory / MASTERS_FILE).read_bytes())
    except OSError, ValueError:
        return {}
    is_valid = isinstance(masters, dict) and all(isinstance(m, dict) for m in masters.values())
    if not is_valid:
        return {}
    return masters


CA_FILE: Final = "ca.pem"
"""The trusted authorities. The file is written only when they come from the cluster, so commands
use its modification time to choose between a login and a local master that disagree."""
CERTIFICATE_FILE: Final = "cert.pem"
KEY_FILE: Final = "key.pem"
MASTERS_FILE: Final = "masters.json"
"""Addresses of the masters, by id: a copy of the configuration of the log."""
FORMER_MASTERS_FILE: Final = "former-masters"
"""Addresses that masters no longer have. Frameworks and scripts may still use them."""
FORMER_MASTERS_MAX: Final = 128
NAMES_FILE: Final = "cluster-names"
"""The DNS names to look up if all known masters have been replaced."""
BALANCER_FILE: Final = "balancer"
"""The address to use if the masters cannot be reached at their own."""
SEAL_FILE: Final = "registry.key"
"""Decrypts the key of the authority, which is in the registry. Only masters have it."""
FOUNDING_FILE: Final = "founding"
"""The initial access records of a new cluster. Removed once the registry has them."""
AUTHORITY_FILE: Final = "authority.json"
"""A copy of the authority in the registry, with which a master renews its own certificate."""
REPLACEMENT_FILE: Final = "replacement.json"
"""The authority from `trimast tls replace`. Removed once the registry has a valid authority."""


class TlsFilesRefused(Exception):
    """A certificate file is invalid. The message gives the file, the reason and the remedy."""
