"""The Unix accounts of the tasks of users; see docs/decisions/0018-users-of-tasks.md."""

import hashlib
from collections.abc import Container
from typing import Final

from trimast.model.value import Value

CLUSTER_UIDS: Final = range(2_010_000_000, 2_110_000_000)
"""These are above the default ranges of useradd, /etc/subuid, SSSD and systemd's containers."""
FIRST_LOGIN_UID: Final = 1_000
ACCOUNT_VARIABLE: Final = "TRIMAST_ACCOUNT"
"""Names the account whose home a task gets. Agents read it from the environment."""


class UnixAccount(Value):
    """The Unix identity of a user in the whole cluster.

    Attributes:
        uid: The assigned uid and gid. It never changes, and no other user ever gets it.
        login: An existing account that the user's tasks use instead, or "".
    """

    user: str
    uid: int
    login: str = ""


def choose_uid(user: str, taken: Container[int] = ()) -> int:
    """Return the first free uid, starting at a position that depends only on the name.

    A counter would give a uid to a second user after a restore from an older backup.
    """
    position = int.from_bytes(hashlib.sha256(user.encode()).digest()[:8])
    while (uid := CLUSTER_UIDS[position % len(CLUSTER_UIDS)]) in taken:
        position += 1
    return uid


def is_login_account(name: str, uid: int) -> bool:
    """Return whether a Unix account is meant for a person, and not for the system."""
    return uid >= FIRST_LOGIN_UID and name != "nobody"
