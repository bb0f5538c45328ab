"""Encodes configurations as JSON, for their file, the log and messages."""

from collections.abc import Mapping
from typing import Annotated, Any, Final

from msgspec import Meta, Struct, convert, json, to_builtins

from trimast.replication.config import ID_PATTERN, PeerAddress
from trimast.replication.membership import BLANK, Configuration, Member
from trimast.replication.storage.checked_file import read_checked, write_checked
from trimast.replication.storage.files import Directory

CONFIGURATION_FILE: Final = "configuration"
MEMBERS_MAX: Final = 9
NOTE_CHARACTERS_MAX: Final = 512

_Number = Annotated[int, Meta(ge=0, lt=2**62)]
_String = Annotated[str, Meta(max_length=NOTE_CHARACTERS_MAX)]
_ReplicaId = Annotated[str, Meta(pattern=rf"\A(?:{ID_PATTERN.pattern})\Z")]


class _StoredMember(Struct, frozen=True):
    disk_id: _String
    host: _String
    port: Annotated[int, Meta(ge=0, le=65_535)]
    note: _String


_Members = Annotated[dict[_ReplicaId, _StoredMember], Meta(max_length=MEMBERS_MAX)]


class _StoredConfiguration(Struct, frozen=True, omit_defaults=True):
    """A configuration with the limits that are checked when it is read from a disk or a peer."""

    number: _Number
    members: _Members
    departed: _Members
    base_index: _Number
    base_term: _Number
    origin: _String = ""


class ConfigurationUnreadable(Exception):
    """The data is not a valid configuration."""


def load_configuration(directory: Directory) -> Configuration:
    """Return the stored configuration, or `BLANK` if there is none.

    Raises:
        CheckedFileDamaged, ConfigurationUnreadable
    """
    if CONFIGURATION_FILE not in directory.names():
        return BLANK
    return from_fields(read_checked(directory, CONFIGURATION_FILE))


def store_configuration(directory: Directory, configuration: Configuration) -> None:
    write_checked(directory, CONFIGURATION_FILE, as_fields(configuration))


def encode(configuration: Configuration) -> bytes:
    """Return JSON that is the same for equal configurations."""
    return json.encode(as_fields(configuration), order="deterministic")


def decode(data: bytes) -> Configuration:
    """Return the configuration that `data` encodes, or raise `ConfigurationUnreadable`."""
    try:
        return from_fields(json.decode(data))
    except (ValueError, RecursionError) as error:
        raise ConfigurationUnreadable(f"not a configuration: {error}") from error


def as_fields(configuration: Configuration) -> dict[str, Any]:
    stored = _StoredConfiguration(
        configuration.number,
        _to_stored(configuration.members),
        _to_stored(configuration.departed),
        configuration.base_index,
        configuration.base_term,
        origin=configuration.origin,
    )
    return dict(to_builtins(stored))


def from_fields(fields: object) -> Configuration:
    """Return the configuration from `as_fields`, or raise `ConfigurationUnreadable`."""
    try:
        stored = convert(fields, _StoredConfiguration)
    except ValueError as error:
        raise ConfigurationUnreadable(f"not a configuration: {error}") from error
    members = _from_stored(stored.members)
    departed = _from_stored(stored.departed)
    return Configuration(
        stored.number, members, departed, stored.base_index, stored.base_term, origin=stored.origin
    )


def _to_stored(members: Mapping[str, Member]) -> dict[str, _StoredMember]:
    return {
        name: _StoredMember(member.disk_id, *member.address, member.note)
        for name, member in members.items()
    }


def _from_stored(members: Mapping[str, _StoredMember]) -> dict[str, Member]:
    return {
        name: Member(member.disk_id, PeerAddress(member.host, member.port), member.note)
        for name, member in sorted(members.items())
    }
