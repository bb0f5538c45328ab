"""Creates the certificates of a cluster with simulated agents."""

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cryptography import x509
from msgspec import msgpack
from msgspec.structs import replace

from tests.bench.crowded import agent_id_of
from trimast.auth.authority import DAYS, Authority, Seal, read_authority
from trimast.auth.bootstrap import bootstrap_identities
from trimast.auth.certificates import key_digest
from trimast.auth.identity_directory import FOUNDING_FILE
from trimast.model.access import IdentityRecord, InitialAccess, Level
from trimast.model.identity import Identity, IdentityKind

ADMIN: Final = "admin"
AGENTS_FILE: Final = "agents.json"


def create_identities(
    directory: Path, cluster: str, masters: Mapping[str, Mapping[str, str]], agents: int
) -> None:
    """Write a directory for each master and for `ADMIN`, and `AGENTS_FILE`.

    Args:
        masters: The `raft`, `grpc` and `http` addresses of each master.
    """
    places = {name: (directory / name, where) for name, where in masters.items()}
    bootstrap_identities(cluster, places, {ADMIN: (directory / ADMIN, Level.ADMIN)})
    one = directory / next(iter(masters))
    kept = read_authority(one)
    assert kept is not None
    authority = Authority.load(kept[0], Seal.in_directory(one).open(kept[1]))
    access = msgpack.decode((one / FOUNDING_FILE).read_bytes(), type=InitialAccess)
    identities, certificates, now = list(access.identities), [], datetime.now(UTC)
    for agent_id in map(agent_id_of, range(agents)):
        identity = Identity(cluster, IdentityKind.AGENT, agent_id)
        issued = authority.issue(identity, now=now, days=DAYS[IdentityKind.AGENT])
        key = x509.load_pem_x509_certificate(issued.certificate_pem).public_key()
        identities.append(IdentityRecord(IdentityKind.AGENT, agent_id, (key_digest(key),)))
        certificates.append([issued.certificate_pem.decode(), issued.key_pem.decode()])
    (directory / AGENTS_FILE).write_text(json.dumps([kept[0].decode(), certificates]))
    founding = msgpack.encode(replace(access, identities=tuple(identities)))
    for name in masters:
        (directory / name / FOUNDING_FILE).write_bytes(founding)
