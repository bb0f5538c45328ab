"""The file with which a master in a container gets its identity."""

import time
from pathlib import Path

import pytest
from msgspec import msgpack

from trimast.auth.authority import AUTHORITY_DAYS
from trimast.auth.bootstrap import (
    bootstrap_identities,
    identity_to_json,
    provision_cluster,
    unpack_identity,
)
from trimast.auth.identity_directory import (
    CERTIFICATE_FILE,
    FOUNDING_FILE,
    KEY_FILE,
    TlsFilesRefused,
)
from trimast.auth.own_identity import OwnIdentity
from trimast.model.access import InitialAccess, Level

WHERE = {"raft": "m1:5053", "grpc": "m1:5052", "http": "m1:5050"}


@pytest.fixture
def provisioned(tmp_path: Path) -> Path:
    master = tmp_path / "master"
    bootstrap_identities(
        "prod", {"m1": (master, WHERE)}, {"alice": (tmp_path / "alice", Level.ADMIN)}, days=9
    )
    path = tmp_path / "m1"
    path.write_bytes(identity_to_json(master))
    return path


def test_a_master_fills_its_directory_once(provisioned: Path, tmp_path: Path) -> None:
    directory = tmp_path / "identity"
    unpack_identity(provisioned, directory)
    assert str(OwnIdentity(directory).identity) == "trimast://prod/master/m1"
    assert all(path.stat().st_mode & 0o77 == 0 for path in (directory, *directory.iterdir()))
    (directory / CERTIFICATE_FILE).write_text("renewed")
    unpack_identity(provisioned, directory)
    assert (directory / CERTIFICATE_FILE).read_text() == "renewed"


@pytest.mark.parametrize(("token_days", "expected_days"), [(None, AUTHORITY_DAYS), (2, 2)])
def test_the_token_for_agents_lasts_as_long_as_the_authority_unless_it_is_limited(
    tmp_path: Path, token_days: int | None, expected_days: int
) -> None:
    provision_cluster(tmp_path / "all", "prod", {"m1": WHERE}, 365, token_days=token_days)
    unpack_identity(tmp_path / "all" / "masters" / "m1", tmp_path / "m1")
    founding = (tmp_path / "m1" / FOUNDING_FILE).read_bytes()
    token, _verifier = msgpack.decode(founding, type=InitialAccess).tokens
    assert round((token.ends_at_ms / 1000 - time.time()) / 86_400) == expected_days


def test_an_interrupted_start_begins_again(provisioned: Path, tmp_path: Path) -> None:
    directory = tmp_path / "identity"
    directory.mkdir()
    (directory / KEY_FILE).write_text("of the first try")
    unpack_identity(provisioned, directory)
    assert OwnIdentity(directory).identity.name == "m1"


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"cert.pem": 1}', "trimast1-a-x@10.0.0.1"])
def test_other_files_are_refused(text: str, tmp_path: Path) -> None:
    (tmp_path / "m1").write_text(text)
    with pytest.raises(TlsFilesRefused, match="trimast tls provision"):
        unpack_identity(tmp_path / "m1", tmp_path / "identity")


def test_a_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(TlsFilesRefused, match="/m1: No such file"):
        unpack_identity(tmp_path / "m1", tmp_path / "identity")
