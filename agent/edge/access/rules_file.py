"""Stores the cluster's access rules on disk, so that they apply while there is no leader."""

from pathlib import Path
from typing import Final

import structlog

from agent.codecs.json_codec import DecodeError, Decoder, encode
from trimast.edge.tls.identity_folder import write_private
from trimast.model.access import FULL_ACCESS, NO_RULES, AccessRules, Grant
from trimast.model.identity import IdentityKind

log = structlog.get_logger()

NAME: Final = "access"
_DECODER: Final = Decoder[AccessRules](AccessRules)


class RulesFile:
    """The stored access rules.

    Args:
        folder: An existing directory for the file.
    """

    def __init__(self, folder: Path) -> None:
        self._path = folder / NAME
        self._apply(self._read())

    @property
    def rules(self) -> AccessRules:
        return self._rules

    def keep(self, rules: AccessRules) -> None:
        """Apply the rules and write them to disk."""
        if rules == self._rules:
            return  # Every leader sends them.
        self._apply(rules)
        try:
            write_private(self._path, encode(rules))
        except OSError as error:
            log.error("access_rules_not_written", path=str(self._path), error=str(error))

    def knows(self, kind: IdentityKind, name: str, key: bytes) -> bool:
        """Return whether a certificate for this name and key is accepted.

        Without rules, every certificate of the authority is accepted: either the authority is kept
        offline, or this agent is new and has no tasks. The rules do not list agents, which have no
        permissions here.
        """
        is_listed = self._names_of_keys.get(key) == (kind, name)
        return is_listed or kind is IdentityKind.AGENT or not self._rules.version

    def grant_of(self, client: str) -> Grant | None:
        return self._grants.get(client) if self._rules.version else FULL_ACCESS

    def _apply(self, rules: AccessRules) -> None:
        self._rules = rules
        self._names_of_keys = {
            key: (each.kind, each.name) for each in rules.identities for key in each.keys
        }
        self._grants = dict(rules.grants)

    def _read(self) -> AccessRules:
        try:
            return _DECODER.decode(self._path.read_bytes())
        except FileNotFoundError:
            return NO_RULES
        except (OSError, DecodeError) as error:
            log.error("access_rules_unreadable", path=str(self._path), error=str(error))
            return NO_RULES
