"""Encrypts and decrypts backups in the format of age (https://age-encryption.org/v1)."""

import io
import os
import re
import sys
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import BinaryIO, Final

import click
import pyrage

from trimast.auth.recovery_key import KEY_PATTERN
from trimast.process.text_files import read_file, read_stream
from trimast.replication.recovery.backup_file import BackupRefused

STANDARD_INPUT: Final = "-"
_MAGIC: Final = b"age-encryption.org/"
_PART_BYTES: Final = 1024 * 1024

key_option = click.option(
    "--key-file",
    default=STANDARD_INPUT,
    metavar="FILE",
    help="File with the recovery key of an encrypted backup.  [default: standard input]",
)


def encrypt_parts(parts: Iterator[bytes], recipient: str) -> Iterator[bytes]:
    """Yield the encrypted bytes. This blocks, and raises what `parts` raises.

    The library writes to a pipe, never to the backup's file: it ignores an error of its last write,
    which would leave a truncated backup on a full disk.
    """
    recipients = [pyrage.x25519.Recipient.from_str(recipient)]
    source = _PartReader(parts)
    try:
        yield from _stream_output(lambda pipe: pyrage.encrypt_io(source, pipe, recipients))
    finally:
        if source.error is not None:
            raise source.error


def _stream_output(write: Callable[[BinaryIO], None]) -> Iterator[bytes]:
    """Run a function in a thread, yield what it writes, and raise what it raises."""
    read_end, write_end = os.pipe()

    def run() -> None:
        with open(write_end, "wb") as pipe:
            write(pipe)

    # If the consumer stops early, the pipe is closed first, which stops the thread.
    with ThreadPoolExecutor(1) as executor, open(read_end, "rb") as pipe:
        writer = executor.submit(run)
        while part := pipe.read(_PART_BYTES):
            yield part
        writer.result()


class _PartReader:
    """A readable file over an iterator.

    Attributes:
        error: The exception of the iterator, which the library replaces with one of its own.
    """

    def __init__(self, parts: Iterator[bytes]) -> None:
        self._parts = filter(None, parts)
        self._part = io.BytesIO()
        self.error: Exception | None = None

    def read(self, size: int) -> bytes:
        if data := self._part.read(size):
            return data
        try:
            self._part = io.BytesIO(next(self._parts, b""))
        except Exception as error:
            self.error = error
            raise
        return self._part.read(size)


def is_encrypted(path: Path) -> bool:
    """Return whether the file starts like one of age. Raises OSError."""
    with path.open("rb") as file:
        return file.read(len(_MAGIC)) == _MAGIC


def decrypt_parts(path: Path, *, keys: list[str], name: str) -> Generator[bytes]:
    """Yield the plaintext of a backup, whose own checksums show whether it is complete.

    Args:
        name: The name of the backup in error messages.

    Raises:
        BackupRefused: The key is wrong, or the file is damaged.
    """
    identities = [pyrage.x25519.Identity.from_str(key) for key in keys]
    try:
        with path.open("rb") as file:
            yield from _stream_output(lambda pipe: pyrage.decrypt_io(file, pipe, identities))
    except (pyrage.DecryptError, OSError) as error:
        if "no matching keys" in str(error).lower():
            raise BackupRefused(
                f"this recovery key does not decrypt {name}: the backup belongs to another "
                "cluster, or was made with an earlier or later key of this cluster"
            ) from error
        raise BackupRefused(
            f"{name} is damaged: it is truncated or has been modified ({error}); use another backup"
        ) from error


def read_keys(backup: str, key_file: str, *, is_required: bool = True) -> list[str]:
    """Return all recovery keys in a file or on standard input, or prompt. Raises BackupRefused."""
    if re.search(KEY_PATTERN, key_file):
        raise BackupRefused(
            "--key-file takes a file, not the key, because other users can read command lines; "
            "pipe the key in instead: echo KEY | trimast …"
        )
    try:
        if key_file != STANDARD_INPUT:
            text = read_file(key_file)
        elif sys.stdin.isatty():
            text = click.prompt("Recovery key", hide_input=True, err=True) if is_required else ""
        else:
            text = read_stream(sys.stdin.buffer)
    except (OSError, ValueError) as error:
        raise BackupRefused(f"cannot read the recovery key from {key_file}: {error}") from error
    keys: list[str] = re.findall(KEY_PATTERN, text)
    if not keys and is_required:
        raise BackupRefused(
            f"{backup} is encrypted, and needs the recovery key that `trimast init` printed "
            "(AGE-SECRET-KEY-1…): pass it on standard input, or with --key-file FILE"
        )
    try:
        for key in keys:
            pyrage.x25519.Identity.from_str(key)
    except pyrage.IdentityError as error:
        raise BackupRefused("the recovery key is incomplete or mistyped; copy it again") from error
    return keys
