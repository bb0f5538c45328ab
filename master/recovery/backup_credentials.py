"""Finds the keys with which a leader writes to the backup store."""

import os
from contextlib import suppress

from msgspec import Struct

from trimast.auth.identity_directory import TlsFilesRefused
from trimast.master.auth.secret_cipher import NoSecretsKey, SecretCipher
from trimast.master.registry.cluster.policy import BACKUP_SECRET
from trimast.master.registry.state import RegistryState
from trimast.model.store_credentials import extract_credentials, parse_credentials, select_options
from trimast.replication.recovery.backup_file import BackupRefused


class BackupCredentials(Struct, frozen=True):
    """The setting `backup_credentials`, which overrides the keys of this machine."""

    registry: RegistryState
    cipher: SecretCipher

    def find_options(self, url: str) -> dict[str, str]:
        """Return the options of obstore for a store, or else {}. Raises BackupRefused."""
        secret = self.registry.secrets.get(BACKUP_SECRET)
        if secret is None:
            return {}
        try:
            text = self.cipher.decrypt(secret.sealed).decode()
        except (NoSecretsKey, TlsFilesRefused) as error:
            raise BackupRefused(f"backup_credentials cannot be decrypted: {error}") from error
        return select_options(url, parse_credentials(text))

    def overrides_environment(self, url: str) -> bool:
        """Return whether the environment of this master has other keys for a store."""
        if not extract_credentials(url, os.environ):
            return False
        with suppress(BackupRefused):  # The next backup reports that.
            return self.find_options(url) not in ({}, select_options(url, os.environ))
        return False
