"""Stores the terms under which a master from `trimast tls provision` starts without data."""

from pathlib import Path
from typing import Final

import msgspec

from trimast.auth.identity_directory import write_private
from trimast.model.value import Value

_FILE: Final = "provisioning"


class Provisioning(Value):
    """The terms of a provisioned identity.

    Attributes:
        founds_until_ms: The end of the right to found, in milliseconds since the Unix epoch.
        token: A template that admits nobody. It verifies the cluster after a rotation.
    """

    founds_until_ms: int
    token: str


def write_provisioning(identity: Path, provisioning: Provisioning) -> None:
    """Store the terms in an identity directory, or raise OSError."""
    write_private(identity / _FILE, msgspec.json.encode(provisioning))


def read_provisioning(identity: Path) -> Provisioning | None:
    """Return the terms, or None if this identity has none."""
    try:
        return msgspec.json.decode((identity / _FILE).read_bytes(), type=Provisioning)
    except FileNotFoundError:
        return None
