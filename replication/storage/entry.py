"""Payloads of log entries: a batch of commands, or a seal that names the next configuration."""

import struct
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from trimast.replication.membership import Configuration
from trimast.replication.storage import configuration_codec

_FORMAT: Final = 1
_SEAL_FORMAT: Final = 2
_COUNT: Final = struct.Struct("<BI")
_LENGTH: Final = struct.Struct("<I")
COMMAND_OVERHEAD_BYTES: Final = _LENGTH.size


class EntryUnreadable(Exception):
    """A committed entry was written by a newer release, or is damaged."""


def pack(commands: Sequence[bytes]) -> bytes:
    parts = [_COUNT.pack(_FORMAT, len(commands))]
    for command in commands:
        parts.append(_LENGTH.pack(len(command)))
        parts.append(command)
    return b"".join(parts)


def pack_seal(configuration: Configuration) -> bytes:
    """Return the payload of an entry that closes one configuration and names the next."""
    return bytes((_SEAL_FORMAT,)) + configuration_codec.encode(configuration)


def holds_commands(payload: bytes) -> bool:
    """Return whether the payload is neither a seal nor a new leader's empty entry."""
    return bool(payload) and payload[0] != _SEAL_FORMAT


def unpack_seal(payload: bytes, index: int, term: int) -> Configuration | None:
    """Return the configuration that starts after this entry, or None if the entry is not a seal."""
    if payload[:1] != bytes((_SEAL_FORMAT,)):
        return None
    try:
        configuration = configuration_codec.decode(payload[1:])
    except configuration_codec.ConfigurationUnreadable as error:
        raise EntryUnreadable(f"entry {index}: {error}") from error
    return replace(configuration, base_index=index, base_term=term)


def commands_of(payload: bytes) -> list[bytes]:
    """Return the commands that the state machine applies. A seal has none."""
    if not holds_commands(payload):
        return []
    return unpack(payload)


def unpack(payload: bytes) -> list[bytes]:
    """Return the commands of an entry. A new leader's empty entry has none."""
    if not payload:
        return []
    try:
        entry_format, count = _COUNT.unpack_from(payload)
        if entry_format != _FORMAT:
            raise EntryUnreadable(f"entry format {entry_format}, not {_FORMAT}")
        commands: list[bytes] = []
        at = _COUNT.size
        for _ in range(count):
            (length,) = _LENGTH.unpack_from(payload, at)
            at += _LENGTH.size
            commands.append(payload[at : at + length])
            at += length
    except struct.error as error:
        raise EntryUnreadable(str(error)) from error
    if at != len(payload):
        raise EntryUnreadable(
            f"the entry has {len(payload)} bytes, but its commands add up to {at}"
        )
    return commands
