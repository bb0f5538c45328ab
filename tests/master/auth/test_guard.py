"""A follower aborts the calls of revoked identities, however it learns of the revocation."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from prometheus_client import CollectorRegistry

from tests.harness.certificates import Known, authority, issued
from trimast.auth.identity_directory import write_identity
from trimast.master.auth.guard import MasterAccess
from trimast.master.config import MasterConfig
from trimast.model.identity import IdentityKind


def test_a_snapshot_closes_the_stream_of_a_revoked_agent(tmp_path: Path) -> None:
    own, identity = issued(IdentityKind.MASTER, "m1"), tmp_path / "identity"
    write_identity(
        identity,
        authorities_pem=authority("blue").certificate_pem,
        certificate_pem=own.certificate_pem,
        key_pem=own.key_pem,
    )
    known: Any = Known()
    known.authorities = ()
    config = MasterConfig(id="m1", cluster="blue", data_dir=tmp_path, identity=identity)
    access = MasterAccess(config, lambda: known, CollectorRegistry())

    async def wait_for_invitation(name: str) -> None:
        certificate = known.add(IdentityKind.AGENT, name).certificate_pem
        access.principal_of(Mock(auth_context=lambda: {"x509_pem_cert": [certificate]}))
        await asyncio.Event().wait()

    async def story() -> list[int]:
        streams = [asyncio.create_task(wait_for_invitation(name)) for name in ("kept", "revoked")]
        await asyncio.sleep(0)
        known.keys.popitem()
        access.on_snapshot_installed(7, at_ms=0)
        return [each.cancelling() for each in streams]

    assert asyncio.run(story()) == [0, 1]
