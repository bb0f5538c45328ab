"""The masters that a command connects to, with and without options."""

import dataclasses
import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.harness.clients.command import ROOT
from trimast.auth.authority import Authority, Seal, authority_to_json, sealed_authority
from trimast.auth.identity_directory import (
    AUTHORITY_FILE,
    masters_in,
    write_identity,
    write_masters,
)
from trimast.auth.known_clusters import link_master, list_master_addresses
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.connection import Target, resolve_masters
from trimast.cli.errors import InvalidUsage
from trimast.jobs.masters import ClusterNotChosen, choose_cluster
from trimast.local.cluster_file import plan_cluster, save
from trimast.local.processes import identify_process
from trimast.master.auth.certificates import refresh_certificate
from trimast.model.identity import Identity, IdentityKind


def a_cluster(directory: Path, *, runs: bool) -> None:
    cluster = plan_cluster(directory, [1, 2, 3, 4], masters=1, agents=1, resources="")
    process = identify_process(os.getpid()) if runs else None
    save(cluster.replaced(dataclasses.replace(cluster.masters[0], process=process)))


@pytest.fixture(autouse=True)
def _no_settings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.delenv("TRIMAST_MASTERS", raising=False)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("TRIMAST_CLUSTERS", str(tmp_path / "clusters"))
    (tmp_path / "trimast").mkdir()


def test_flags_take_precedence_over_the_environment_and_a_local_cluster(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    a_cluster(tmp_path / "trimast", runs=True)
    assert resolve_masters(Target()).addresses == ("127.0.0.1:1",)
    monkeypatch.setenv("TRIMAST_MASTERS", "b:1, c:2")
    assert resolve_masters(Target()).addresses == ("b:1", "c:2")
    assert resolve_masters(Target(master="a:1")).addresses == ("a:1",)
    assert resolve_masters(Target(directory=tmp_path / "trimast")).addresses == ("127.0.0.1:1",)


def test_without_a_local_cluster_the_default_port_is_used(tmp_path: Path) -> None:
    assert resolve_masters(Target()).addresses == ("127.0.0.1:5050", "127.0.0.1:5052")
    a_cluster(tmp_path / "trimast", runs=False)
    assert resolve_masters(Target()).addresses == ("127.0.0.1:5050", "127.0.0.1:5052")


def test_an_unreadable_cluster_file_is_named(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text("{", encoding="utf-8")
    with pytest.raises(InvalidUsage, match=r"cluster\.json cannot be read"):
        resolve_masters(Target(directory=tmp_path))


def test_commands_start_without_the_code_for_certificates() -> None:
    """Importing it takes 50 ms."""
    check = "import sys, trimast.cli.connection; sys.exit('cryptography' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", check], cwd=ROOT, check=False).returncode == 0


def a_login(directory: Path, address: str, authority: bytes = b"one") -> Path:
    masters = {"m1": {"grpc": f"{address}0", "http": address}}
    write_identity(
        directory, authorities_pem=authority, certificate_pem=b"", key_pem=b"", masters=masters
    )
    return directory


def a_master(directory: Path, cluster: str, authority: bytes = b"one") -> Path:
    identity = a_login(directory / "master" / "identity", "master:1", authority)
    (identity.parent / "settings.toml").write_text(f'cluster = "{cluster}"')
    link_master(cluster, "m2", identity)
    return identity


@pytest.fixture
def login_of_init(tmp_path: Path) -> Path:
    """A login that knows only the local master, although another one has joined."""
    identity = a_master(tmp_path / "machine", "prod")
    (identity.parent / "settings.toml").write_text('cluster = "prod"\nid = "m1"')
    write_masters(identity, {"m1": {"http": "first:1"}, "m2": {"http": "joined:1"}})
    return a_login(tmp_path / "clusters" / "prod", "first:1")


def test_a_login_uses_the_masters_that_the_local_master_knows(login_of_init: Path) -> None:
    assert resolve_masters(Target()).addresses == ("first:1", "joined:1")
    assert list_master_addresses(login_of_init, "http") == ["first:1", "joined:1"]


@pytest.mark.parametrize(
    ("name", "address"), [("m3-9f31c2", "restored:1"), ("m2", "joined:1"), ("m1", "restored:1")]
)
def test_a_login_ignores_a_local_master_that_was_left_behind(
    login_of_init: Path, name: str, address: str
) -> None:
    write_masters(login_of_init, {name: {"http": address}})
    assert resolve_masters(Target()).addresses == (address,)
    assert list_master_addresses(login_of_init, "http") == [address]


def test_a_login_ignores_a_local_master_whose_address_another_has_taken_over(
    login_of_init: Path, tmp_path: Path
) -> None:
    settings = 'cluster = "prod"\nid = "m1"\nadvertise = "first"\nhost = "0.0.0.0"'
    (tmp_path / "machine/master/settings.toml").write_text(settings)
    assert resolve_masters(Target()).local_http == {"first:1": "127.0.0.1:1"}
    write_masters(login_of_init, {"m3-9f31c2": {"http": "first:1"}})
    assert resolve_masters(Target()).local_http == {}


def test_several_clusters_need_a_choice(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    a_login(tmp_path / "clusters" / "prod", "prod:1")
    assert resolve_masters(Target()).addresses == ("prod:1",)
    a_cluster(tmp_path / "trimast", runs=True)
    with pytest.raises(InvalidUsage, match=r"several clusters .* local .* prod .* --cluster NAME"):
        resolve_masters(Target())
    monkeypatch.setenv("TRIMAST_CLUSTER", "prod")
    assert resolve_masters(Target()).addresses == ("prod:1",)
    assert choose_cluster(name="local").is_local
    with pytest.raises(ClusterNotChosen, match=r"test is not known here \(known: local, prod\)"):
        choose_cluster(name="test")


def test_the_owner_of_a_master_needs_no_login(tmp_path: Path) -> None:
    identity = a_master(tmp_path / "machine", "prod")
    assert resolve_masters(Target()).identity == identity
    assert resolve_masters(Target(directory=tmp_path / "machine")).identity == identity
    login = a_login(tmp_path / "clusters" / "prod", "prod:1")
    assert resolve_masters(Target()).identity == login


def test_clusters_with_the_same_name_are_told_apart_by_their_authority(tmp_path: Path) -> None:
    a_master(tmp_path / "machine", "prod", b"two")
    a_login(tmp_path / "clusters" / "prod", "prod:1")
    with pytest.raises(InvalidUsage, match="TRIMAST_IDENTITY"):
        resolve_masters(Target())


def test_a_login_that_missed_a_rotation_does_not_hide_the_master(tmp_path: Path) -> None:
    identity = a_master(tmp_path / "machine", "prod")
    login = a_login(tmp_path / "clusters" / "prod", "master:1")
    certify(login, age_days=9, authority_age_days=10)
    certify(identity, age_days=1, authority_age_days=30)  # An operator may bring an older CA.
    assert resolve_masters(Target()).identity == identity


def test_a_master_that_missed_a_rotation_does_not_hide_the_login(tmp_path: Path) -> None:
    identity = a_master(tmp_path / "machine", "prod")
    login = a_login(tmp_path / "clusters" / "prod", "master:1")
    write_masters(login, masters_in(login) | {"m4": {"grpc": "joined:10", "http": "joined:1"}})
    retired = certify(identity, age_days=20, authority_age_days=30)
    certify(login, age_days=1, authority_age_days=2)
    assert resolve_masters(Target()).identity == login

    # Although it is locked out, the master renews its certificate with the retired authority.
    seal = Seal(b"k" * 32)
    (identity / AUTHORITY_FILE).write_bytes(authority_to_json(*sealed_authority(retired, seal)))
    master = OwnIdentity(identity)
    refresh_certificate(master, seal, ())
    assert master.version == 1
    assert resolve_masters(Target()).identity == login


def certify(directory: Path, *, age_days: int, authority_age_days: int) -> Authority:
    """Give the identity directory a certificate from an authority of its own, and return that."""
    now = datetime.now(UTC)
    issued_at = now - timedelta(days=age_days)
    authority = Authority.create("prod", now=now - timedelta(days=authority_age_days), days=999)
    issued = authority.issue(Identity("prod", IdentityKind.USER, "holder"), now=issued_at, days=30)
    write_identity(
        directory,
        authorities_pem=authority.certificate_pem,
        certificate_pem=issued.certificate_pem,
        key_pem=issued.key_pem,
    )
    for path in directory.iterdir():
        os.utime(path, (issued_at.timestamp(), issued_at.timestamp()))
    return authority
