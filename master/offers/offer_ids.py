"""Offer ids from which any later leader can verify what was offered to whom.

Offers do not survive a change of leader, but a framework may still launch on one. Its id therefore
has a signature that only masters can create: a hash of the framework, its role, the agent and a
secret from the registry.
"""

import hashlib
from collections.abc import Iterable
from typing import Final

from master.registry.records import Participant
from trimast.model.ids import AgentId, OfferId

_SIGNATURE_BYTES: Final = 6


def signed_offer_id(name: str, recipient: Participant, agent_id: AgentId, secret: bytes) -> OfferId:
    """Return an offer id that consists of `name` and its signature.

    Args:
        name: A name that is unique in the cluster.
        secret: b"" in a cluster without an authority, where frameworks trust each other.
    """
    return OfferId(f"{name}-{_sign(name, recipient, agent_id, secret)}")


def was_offered(
    offer_id: OfferId, recipient: Participant, agent_id: AgentId, secrets: Iterable[bytes]
) -> bool:
    """Return whether a leader of this cluster offered this agent to the recipient under this id."""
    name, _, signature = offer_id.rpartition("-")
    return any(signature == _sign(name, recipient, agent_id, secret) for secret in secrets)


def _sign(name: str, recipient: Participant, agent_id: AgentId, secret: bytes) -> str:
    text = f"{name}\n{recipient.framework_id}\n{recipient.role}\n{agent_id}\n".encode(
        errors="replace"
    )
    return hashlib.blake2b(text + secret, digest_size=_SIGNATURE_BYTES).hexdigest()
