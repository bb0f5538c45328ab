"""The part of a template that lets masters found a cluster.

The right to found expires, so that a later loss of all masters does not yield an empty cluster.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Final

import msgspec

from trimast.model.access import TokenRecord
from trimast.model.join_token import BadToken
from trimast.model.policy import SettingValues
from trimast.model.value import Value

FIRST_ADMIN: Final = "admin"
RESTORE_ADVICE: Final = (
    "if masters run at other addresses, write new templates with `trimast template issue`; only if "
    "all masters are lost, first restore a backup with `trimast init --restore BACKUP`"
)
REFOUNDED_ADVICE: Final = (
    "If all masters of an earlier cluster were rebuilt, they have created a second one: stop them, "
    "leave the agents as they are, and restore a backup with `trimast init --restore BACKUP`"
)


class Charter(Value):
    """The description of a cluster that does not exist yet.

    Attributes:
        size: The wanted number of voting masters.
        expires_at_ms: The end of the right to found, in milliseconds since the Unix epoch.
        recovery_recipient: The public half of the recovery key.
        tokens: The cluster's templates, to which the founder adds their sealed key.
        policy: The first values of the policy. Only `backup_credentials` is a secret.
        authentication_key: The key that authenticates backups, or b"".
    """

    cluster: str
    size: int
    expires_at_ms: int
    recovery_recipient: str
    tokens: tuple[TokenRecord, ...]
    policy: SettingValues = ()
    authentication_key: bytes = b""


def format_charter(charter: Charter) -> str:
    return urlsafe_b64encode(msgspec.msgpack.encode(charter)).decode("ascii")


def parse_charter(text: str) -> Charter:
    """Parse the `charter` of a `JoinToken`, or raise BadToken."""
    try:
        return msgspec.msgpack.decode(urlsafe_b64decode(text), type=Charter)
    except ValueError, msgspec.DecodeError:
        raise BadToken("the template is incomplete; copy the whole file") from None
