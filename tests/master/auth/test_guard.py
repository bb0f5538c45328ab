"""A follower enforces the changes of access in its log, but not those that are outdated."""

import asyncio
import ssl
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.certificates import NOW, Known, authority, digest_of, issued
from tests.harness.conditions import until
from tests.harness.master.applied_log import FakeAppliedLog
from trimast.auth.authority import Seal, authority_to_json, sealed_authority
from trimast.auth.identification import Identifier
from trimast.auth.identity_directory import (
    AUTHORITY_FILE,
    SEAL_FILE,
    read_authorities,
    write_identity,
    write_private,
)
from trimast.auth.principal import RulesMissing
from trimast.master.auth import certificates
from trimast.master.auth.guard import MasterAccess
from trimast.master.auth.http_credentials import HttpCredentials
from trimast.master.config import MasterConfig
from trimast.master.registry.access.auth_state import AccessState, LockoutRecord
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.state import RegistryState
from trimast.master.server.policy import CurrentPolicy
from trimast.model.access import AuthorityRecord, IdentityRecord
from trimast.model.identity import IdentityKind

SEAL = Seal(b"k" * 32)


def a_call(certificate: bytes) -> Mock:
    return Mock(
        auth_context=lambda: {"x509_pem_cert": [certificate]}, peer=lambda: "ipv4:10.0.0.1:1"
    )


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
    known.has_authority = True
    known.validate_network = AccessState().validate_network
    config = MasterConfig(id="m1", cluster="blue", data_dir=tmp_path, identity=identity)
    policy = CurrentPolicy(config, RegistryState())
    access = MasterAccess(config, lambda: known, CollectorRegistry(), lambda: ClusterMs(0), policy)
    access.is_voter = lambda: True

    async def wait_for_invitation(name: str) -> None:
        certificate = known.add(IdentityKind.AGENT, name).certificate_pem
        access.principal_of(a_call(certificate))
        await asyncio.Event().wait()

    async def story() -> list[int]:
        streams = [asyncio.create_task(wait_for_invitation(name)) for name in ("kept", "revoked")]
        await asyncio.sleep(0)
        known.keys.popitem()
        access.on_snapshot_installed(7, at_ms=0)
        return [each.cancelling() for each in streams]

    assert asyncio.run(story()) == [0, 1]


def record_of(name: str) -> AuthorityRecord:
    return AuthorityRecord(*sealed_authority(authority(name), SEAL))


def joined_master(directory: Path, state: AccessState) -> MasterAccess:
    """Return a master that has joined while the authority "blue" was the only one."""
    certificate = issued(IdentityKind.MASTER, "m1")
    record = record_of("blue")
    write_identity(
        directory,
        authorities_pem=record.certificate_pem,
        certificate_pem=certificate.certificate_pem,
        key_pem=certificate.key_pem,
    )
    stored = authority_to_json(record.certificate_pem, record.sealed_key)
    write_private(directory / AUTHORITY_FILE, stored)
    write_private(directory / SEAL_FILE, SEAL.key)
    config = MasterConfig(id="m1", cluster="blue", data_dir=directory, identity=directory)
    policy = CurrentPolicy(config, RegistryState())
    return MasterAccess(config, lambda: state, CollectorRegistry(), lambda: ClusterMs(0), policy)


def test_a_master_takes_authorities_from_its_log_only_after_it_has_caught_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = AccessState()
    access = joined_master(tmp_path, state)
    log = FakeAppliedLog(index=1, commit_index=9)
    refresh_certificate = certificates.refresh_certificate
    trusted: list[bytes] = []

    def refresh_and_record(*arguments: Any) -> None:
        refresh_certificate(*arguments)
        trusted.append(read_authorities(tmp_path))

    monkeypatch.setattr(certificates, "refresh_certificate", refresh_and_record)

    async def story() -> None:
        running = asyncio.create_task(access.run(lambda _event: None, log, RegistryState()))
        state.authorities = (record_of("retired"),)
        access.on_snapshot_installed(1, at_ms=0)
        await until(lambda: len(trusted) == 1)
        state.authorities = (record_of("blue"), record_of("next"))
        log.index = 9
        await until(lambda: len(trusted) == 2)
        running.cancel()

    asyncio.run(story())
    blue = authority("blue").certificate_pem
    assert trusted == [blue, blue + authority("next").certificate_pem]


def test_a_master_refuses_peers_of_a_replaced_authority_only_after_it_has_caught_up(
    tmp_path: Path,
) -> None:
    """An operator may return to an earlier CA, which the rest of the log would then restore."""
    state = AccessState()
    access = joined_master(tmp_path, state)
    peer = ssl.PEM_cert_to_DER_cert(issued(IdentityKind.MASTER, "m2").certificate_pem.decode())
    for index, name in enumerate(["blue", "next"], start=1):
        state.authorities = (record_of(name),)
        access.on_snapshot_installed(index, at_ms=0)
    assert not access.is_revoked_master(peer)

    async def story() -> None:
        sessions_checked = asyncio.Event()
        access.revoked = sessions_checked.set
        running = asyncio.create_task(
            access.run(lambda _event: None, FakeAppliedLog(), RegistryState())
        )
        await until(sessions_checked.is_set)
        running.cancel()

    asyncio.run(story())
    assert access.is_revoked_master(peer)


@pytest.mark.parametrize("kind", IdentityKind)
def test_a_new_master_refuses_everybody_until_it_has_caught_up(
    tmp_path: Path, kind: IdentityKind
) -> None:
    state = AccessState()
    access = joined_master(tmp_path, state)
    certificate = issued(kind, "caller")
    call = a_call(certificate.certificate_pem)

    async def story() -> None:
        with pytest.raises(RulesMissing):
            access.principal_of(call)
        state.authorities = (record_of("blue"),)
        state.put_identity(IdentityRecord(kind, "caller", (digest_of(certificate),)))
        with pytest.raises(RulesMissing):  # The rest of the log may revoke the caller.
            access.principal_of(call)
        caught_up = asyncio.Event()
        access.revoked = caught_up.set
        running = asyncio.create_task(
            access.run(lambda _event: None, FakeAppliedLog(), RegistryState())
        )
        await until(caught_up.is_set)
        assert access.principal_of(call).name == "caller"
        running.cancel()

    asyncio.run(story())


def test_a_voter_whose_cluster_has_lost_its_data_names_the_restore(tmp_path: Path) -> None:
    access = joined_master(tmp_path, AccessState())
    access.is_voter = lambda: True
    certificate = issued(IdentityKind.USER, "revoked").certificate_pem
    with pytest.raises(RulesMissing, match="trimast init --restore"):
        access.principal_of(a_call(certificate))


def test_a_restarted_voter_refuses_everybody_until_it_has_replayed_its_log(tmp_path: Path) -> None:
    certificate = issued(IdentityKind.USER, "caller")
    state = AccessState()
    state.authorities = (record_of("blue"),)
    state.put_identity(IdentityRecord(IdentityKind.USER, "caller", (digest_of(certificate),)))
    access = joined_master(tmp_path, state)
    access.is_voter = lambda: True
    access.has_replayed = lambda: False
    call = a_call(certificate.certificate_pem)
    with pytest.raises(RulesMissing):  # The rest of its log may revoke the caller.
        access.principal_of(call)
    access.has_replayed = lambda: True
    assert access.has_rules()


def test_a_master_without_rules_does_not_call_a_session_ended() -> None:
    identifier = Identifier("blue", Known(has_rules=False), lambda: NOW)
    credentials = HttpCredentials(
        identifier, AccessState, lambda: None, CollectorRegistry(), lambda: ClusterMs(0)
    )
    credential = credentials.find(Mock(headers={"Authorization": "Bearer secret"}))
    assert credential is not None
    with pytest.raises(RulesMissing):
        credential()


def test_an_invented_master_is_refused_as_soon_as_a_lockout_begins(tmp_path: Path) -> None:
    stolen = record_of("blue")
    state = AccessState(authorities=(stolen, record_of("next")))
    access = joined_master(tmp_path, state)
    forged = ssl.PEM_cert_to_DER_cert(issued(IdentityKind.MASTER, "m9").certificate_pem.decode())
    assert not access.is_revoked_master(forged)
    state.lockout = LockoutRecord(stolen, (), (), ())
    assert access.is_revoked_master(forged)
