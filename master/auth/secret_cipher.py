"""Encrypts the values of secrets for the registry, and decrypts them on their way to an agent."""

import fcntl
import hmac
import json
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from trimast.auth.identity_directory import TlsFilesRefused, write_private
from trimast.master.registry.jobs.variables import VariableSet
from trimast.model.agent_link import Order, RunTask, TaskSecret
from trimast.model.jobs.gangs import NODE_KEY
from trimast.model.jobs.variables import INHERITED_SECRET

if TYPE_CHECKING:  # A master without TLS imports `cryptography` only when a secret is used.
    from trimast.auth.authority import Seal

LOCAL_KEY_FILE: Final = "secrets.key"
"""The key in the directory of `trimast up`, which all of its masters share."""
KEY_BYTES: Final = 32


class NoSecretsKey(Exception):
    """This master has no usable key. The message gives the remedy."""


class SecretCipher:
    """The key of the secrets, which is never in the registry. The first source that is set wins.

    Args:
        find_seal: Returns the current registry key, or None if this master has none.
        key_file: The setting `secrets_key`.
        local_dir: The directory of `trimast up`, in which the first secret creates a key.
    """

    def __init__(
        self, find_seal: Callable[[], Seal | None], key_file: Path | None, local_dir: Path | None
    ) -> None:
        self._find_seal = find_seal
        self._key: bytes | None = None
        self._file = key_file or (local_dir and local_dir / LOCAL_KEY_FILE)
        self._may_create = key_file is None

    def find_key(self) -> bytes | None:
        """Return the key, or None if this master has none."""
        if seal := self._find_seal():
            return seal.key
        try:
            return self._load_key(create=False)
        except NoSecretsKey:
            return None

    def encrypt(self, value: bytes) -> bytes:
        """Return the encrypted value. This may block. Raises NoSecretsKey."""
        return self._seal(create=self._may_create).close(value)

    def decrypt(self, sealed: bytes) -> bytes:
        """Return the plain value. Raises NoSecretsKey, TlsFilesRefused."""
        return self._seal(create=False).open(sealed)

    def encrypt_variables(self, user: str, variables: Mapping[str, str]) -> VariableSet:
        """Return the set with these variables of a user. Raises NoSecretsKey."""
        seal = self._seal(create=self._may_create)
        text = json.dumps(variables, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
        signed = f"trimast variables {json.dumps(user)} {text}".encode()
        return VariableSet(hmac.digest(seal.key, signed, "sha256"), user, seal.close(text.encode()))

    def decrypt_variables(self, variables: VariableSet) -> dict[str, str]:
        """Return the mapping of a set. Raises NoSecretsKey, TlsFilesRefused."""
        return dict(json.loads(self.decrypt(variables.sealed)))

    def decrypt_order(self, order: Order) -> Order:
        """Return the order with the plain values of its secrets, or with their errors."""
        if not isinstance(order, RunTask) or not order.secrets:
            return order
        secrets = []
        for secret in map(self._decrypt, order.secrets):
            if secret.name == INHERITED_SECRET and not secret.error:
                order = _with_variables(order, json.loads(secret.value))
            else:
                secrets.append(secret)
        return replace(order, secrets=tuple(secrets))

    def _decrypt(self, secret: TaskSecret) -> TaskSecret:
        if secret.error:
            return secret
        try:
            if secret.name == NODE_KEY:
                return replace(secret, value=self._derive_node_key(secret.value))
            return replace(secret, value=self.decrypt(secret.value))
        except NoSecretsKey as error:
            reason = str(error)
        except TlsFilesRefused:
            reason = "it was encrypted with another key; give all masters that key, or set it again"
        return replace(secret, value=b"", error=f"{secret.name} cannot be decrypted: {reason}")

    def _derive_node_key(self, attempt: bytes) -> bytes:
        """Return the key of an attempt, on which all masters agree. Raises NoSecretsKey."""
        key = self._seal(create=self._may_create).key
        return hmac.new(key, b"trimast node key " + attempt, "sha256").hexdigest().encode()

    def _seal(self, *, create: bool) -> Seal:
        if seal := self._find_seal():
            return seal
        key = self._load_key(create=create)
        from trimast.auth.authority import Seal

        return Seal(key)

    def _load_key(self, *, create: bool) -> bytes:
        if self._key is not None:
            return self._key
        if self._file is None:
            raise NoSecretsKey(
                "the masters have no key for secrets: create one with `head -c 32 /dev/urandom >"
                " FILE`, and start every master with a copy of it as --secrets-key FILE"
            )
        try:
            if create:
                _create_key(self._file)
            key = self._file.read_bytes()
        except OSError as error:
            raise NoSecretsKey(f"cannot read the key {self._file}: {error.strerror}") from error
        if len(key) != KEY_BYTES:
            raise NoSecretsKey(f"{self._file} must have {KEY_BYTES} bytes, not {len(key)}")
        self._key = key
        return key


def _with_variables(order: RunTask, inherited: Mapping[str, str]) -> RunTask:
    """Return an order whose task has these variables, unless it sets them itself.

    They count as `secret_variables`, so that the agent does not write them to its disk.
    """
    command = order.task.command
    taken = {*dict(command.environment), *order.options.secret_variables}
    added = {name: value for name, value in inherited.items() if name not in taken}
    command = replace(command, environment=(*added.items(), *command.environment))
    options = replace(order.options, secret_variables=(*order.options.secret_variables, *added))
    return replace(order, task=replace(order.task, command=command), options=options)


def _create_key(path: Path) -> None:
    """Write a new key unless there is one. Two masters may believe that they lead."""
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX)
        if not path.exists():
            write_private(path, os.urandom(KEY_BYTES))
    finally:
        os.close(directory)
