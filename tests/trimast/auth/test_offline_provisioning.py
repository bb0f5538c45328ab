"""The file with which a master in a container gets its identity."""

from pathlib import Path

import pytest

from trimast.auth.bootstrap import bootstrap_identities, identity_to_json, unpack_identity
from trimast.auth.identity_directory import CERTIFICATE_FILE, KEY_FILE, TlsFilesRefused
from trimast.auth.own_identity import OwnIdentity
from trimast.model.access import Level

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
