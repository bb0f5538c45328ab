"""The files from which the policy of a cluster gets secrets and first values."""

import os
import stat
from pathlib import Path
from typing import Final

from msgspec import msgpack

from trimast.auth.identity_directory import write_private
from trimast.model.policy import SettingValues
from trimast.process.text_files import decode_text

FIRST_POLICY_FILE: Final = "first-policy"
"""The values of `--set`, in the founder's identity directory until the registry has them."""

_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO
_BYTES_MAX: Final = 1024 * 1024


class CredentialsRefused(Exception):
    """A file with credentials is unusable. The message names the file and the remedy."""


def read_credentials(path: Path) -> str:
    """Return the content of a file that other users cannot read. Raises CredentialsRefused."""
    try:
        file = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError as error:
        raise CredentialsRefused(f"{path} cannot be read: {error.strerror}") from error
    try:
        # Check the open file instead of the path, which could be swapped in the meantime.
        mode = os.fstat(file).st_mode
        if not stat.S_ISREG(mode):
            raise CredentialsRefused(f"{path} is not a regular file")
        if mode & _OTHERS:
            raise CredentialsRefused(f"{path} is readable by other users: chmod 600 {path}")
        return decode_text(os.read(file, _BYTES_MAX))
    except ValueError as error:
        raise CredentialsRefused(f"{path}: {error}") from None
    finally:
        os.close(file)


def write_first_policy(identity: Path, values: SettingValues) -> None:
    """Give the master that founds a cluster the first values of its policy. Raises OSError."""
    if values:
        write_private(identity / FIRST_POLICY_FILE, msgpack.encode(values))


def read_first_policy(identity: Path) -> SettingValues:
    """Return the values of `write_first_policy`, if there are any. Raises OSError."""
    try:
        data = (identity / FIRST_POLICY_FILE).read_bytes()
    except FileNotFoundError:
        return ()
    values: SettingValues = msgpack.decode(data, type=SettingValues)
    return values
