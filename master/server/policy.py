"""Tells the parts of a master which policy applies: that of the registry, or else its own."""

import secrets
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

import structlog

from trimast.auth.policy_files import CredentialsRefused, read_credentials, read_first_policy
from trimast.master.config import MasterConfig
from trimast.master.registry.records import PolicyRecord
from trimast.master.registry.state import RegistryState
from trimast.model.passwords import SALT_BYTES, Passwords, parse_passwords
from trimast.model.policy import (
    CREDENTIALS,
    DEFAULTS,
    ClusterPolicy,
    SettingValue,
    format_setting,
    list_unknown_settings,
)

log = structlog.get_logger()

NEEDS_CERTIFICATES: Final = (
    "`granted` needs a cluster with certificates, since others have no levels; see trimast init"
)


class CurrentPolicy:
    """The policy that this master obeys.

    Its own values apply until the registry has a policy: in the first moments of a cluster, and
    while a new master copies the log.

    Args:
        given: The settings that a flag, a variable or a file has set, even if to their default.

    Attributes:
        own_passwords: The passwords among this master's own values, or None.

    Raises:
        CredentialsRefused, OSError: A file with own values is unusable.
    """

    def __init__(
        self, config: MasterConfig, registry: RegistryState, given: Collection[str] = ()
    ) -> None:
        self._registry = registry
        self._in_file: dict[str, SettingValue] = {
            name: getattr(config, name)
            for name, default in DEFAULTS.items()
            if name in given or getattr(config, name) != default
        }
        self._password_text = ""
        if config.credentials:
            self._password_text = read_credentials(config.credentials)
            self._check_passwords(config.credentials, has_certificate=config.identity is not None)
        self._first_values = (
            {} if config.identity is None else dict(read_first_policy(config.identity))
        )
        own_values = self.list_own_values(secrets.token_bytes(SALT_BYTES))
        self._own = PolicyRecord(tuple(own_values.items()))
        self.own_passwords: Final = self._own.passwords
        self._record = self._own
        self._policy = ClusterPolicy.from_values(own_values)
        self._followers: list[Callable[[ClusterPolicy], None]] = []

    def _check_passwords(self, path: Path, *, has_certificate: bool) -> None:
        try:
            passwords = parse_passwords(self._password_text, salt=b"")
        except ValueError as error:
            raise CredentialsRefused(f"{path}: {error}") from error
        if passwords.granted and not has_certificate:
            raise CredentialsRefused(f"{path}: {NEEDS_CERTIFICATES}")

    def read(self) -> ClusterPolicy:
        """Return the present policy. Do not keep it; see `follow`."""
        return self._policy

    def validate_known(self) -> str | None:
        """Return an error if the policy has a setting that this master cannot obey, or None."""
        if names := list_unknown_settings(self._record.values):
            return f"this master does not know the setting {', '.join(names)}; upgrade it"
        return None

    def find_passwords(self) -> Passwords | None:
        """Return the passwords of HTTP clients, or None if the cluster has none."""
        return (self._registry.policy or self._own).passwords

    def follow(self, follower: Callable[[ClusterPolicy], None]) -> None:
        """Call a function with the policy now, and after each change."""
        self._followers.append(follower)
        follower(self._policy)

    def refresh(self) -> None:
        """Take the policy from the registry. Call this whenever the registry has changed."""
        record = self._registry.policy or self._own
        if record is self._record:
            return
        self._record = record
        self._policy = ClusterPolicy.from_values(dict(record.values))
        for follower in self._followers:
            follower(self._policy)
        if error := self.validate_known():
            log.error("settings_unknown", error=error)
        if ignored := self.list_ignored():
            log.warning("settings_ignored", names=", ".join(ignored), remedy="trimast status")

    def list_own_values(self, salt: bytes) -> dict[str, SettingValue]:
        """Return this master's own values. Equal passwords have equal hashes with one salt."""
        return self._list_file_values(salt) | self._first_values

    def _list_file_values(self, salt: bytes) -> dict[str, SettingValue]:
        if not self._password_text:
            return dict(self._in_file)
        return {**self._in_file, CREDENTIALS: parse_passwords(self._password_text, salt)}

    def list_ignored(self) -> dict[str, str]:
        """Return the values in this master's file that differ from the policy of the cluster."""
        record = self._registry.policy
        if record is None:
            return {}
        salt = b"" if record.passwords is None else record.passwords.salt
        stored = {**DEFAULTS, **dict(record.values)}
        return {
            name: format_setting(name, value)
            for name, value in self._list_file_values(salt).items()
            if value != stored.get(name)
        }
