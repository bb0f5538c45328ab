"""The Unix users of cluster users, also after an upgrade from uids that agents assigned."""

import os
import pwd
from pathlib import Path

import pytest

from trimast.agent.auth.guard import AgentAccess
from trimast.agent.config import AgentConfig
from trimast.agent.environments.caches import _name_directory
from trimast.agent.runtime.accounts import ClusterAccounts, choose_name, format_passwd_entry
from trimast.agent.runtime.command_line import CannotStart, User
from trimast.agent.runtime.uids import UidAllocator
from trimast.agent.sandbox.volumes import Volumes
from trimast.model.access import AccessRules
from trimast.model.accounts import UnixAccount, choose_uid
from trimast.model.jobs.results import owner_directory
from trimast.model.jobs.volumes import VolumeKey, parse_volume_id
from trimast.model.resource_kind import VolumeName

ANN = choose_uid("ann")


def test_a_uid_stays_the_same_when_upgraded_masters_assign_it(tmp_path: Path) -> None:
    assigned: dict[str, UnixAccount] = {}
    accounts = ClusterAccounts(tmp_path, lambda: assigned)
    before = accounts.user("client:ann")
    assigned["ann"] = UnixAccount("ann", ANN)
    assert accounts.user("client:ann") == before == str(ANN)


def test_an_agent_never_uses_a_uid_for_a_second_user(tmp_path: Path) -> None:
    ClusterAccounts(tmp_path, dict).user("client:ann")
    restarted = ClusterAccounts(tmp_path, lambda: {"bob": UnixAccount("bob", ANN)})
    with pytest.raises(CannotStart, match="belongs to somebody else"):
        restarted.user("client:bob")


def test_a_mapped_account_must_exist(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    accounts = ClusterAccounts(tmp_path, lambda: {"ann": UnixAccount("ann", ANN, "a-smith")})
    with pytest.raises(CannotStart, match="which this machine lacks"):
        accounts.find_login("client:ann")
    entry = pwd.struct_passwd(("a-smith", "x", 4321, 100, "", "/", "/bin/sh"))
    monkeypatch.setattr(pwd, "getpwnam", {"a-smith": entry}.__getitem__)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert accounts.find_login("client:ann") == "a-smith"
    monkeypatch.setattr(os, "geteuid", lambda: 1234)
    with pytest.raises(CannotStart, match=r"runs as root.*trimast account"):
        accounts.find_login("client:ann")


def test_the_names_of_a_role_are_safe(tmp_path: Path) -> None:
    role = "role:vision/nlp"
    assert ClusterAccounts(tmp_path, dict).user(f"client:{role}") == str(choose_uid(role))
    assert choose_name(role, 7) == "trimast-7"
    volume = VolumeKey(role, "data", 0)
    held = volume.held_since(1)
    assert parse_volume_id(held.persistence_id) == (volume, held)
    assert not {":", "/"} & {
        *held.persistence_id,
        *owner_directory(role),
        *_name_directory(role, 7),
    }


def test_a_role_has_its_account_in_a_store(tmp_path: Path) -> None:
    access = AgentAccess(AgentConfig(masters=("127.0.0.1:5052",), work_dir=tmp_path), tmp_path)
    access.keep(AccessRules(accounts=(UnixAccount("role:vision/nlp", 7, "svc"),)))
    assert access.find_login(owner_directory("role:vision/nlp")) == "svc"


def test_a_name_neither_hides_nor_adds_an_account() -> None:
    assert choose_name("root", 7) == "trimast-root"
    assert choose_name("a\nb", 7) == "trimast-7"
    assert format_passwd_entry(User("ann", 7, 7, ()), "/a\nb") == "ann:*:7:7::/:/bin/sh"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change owners")
def test_files_of_release_1_0_in_a_volume_go_to_their_owner_only(tmp_path: Path) -> None:
    volume = tmp_path / "roles/db/v"
    for directory in (volume / "deep", tmp_path / "made/db", tmp_path / "sandbox"):
        directory.mkdir(parents=True)
    (tmp_path / "made/db/v").write_text("1")
    old_uids = UidAllocator(tmp_path, range(200_000, 200_010))
    owners = {volume / "deep/a": "ann", volume / "b": "bob", tmp_path / "outside": "ann"}
    for file, user in owners.items():
        file.touch(0o600)
        os.chown(file, int(old_uids.user(f"client:{user}")), -1)
    (volume / "link").symlink_to(tmp_path / "outside")
    os.lchown(volume / "link", 200_000, -1)

    accounts = ClusterAccounts(tmp_path, dict)
    accounts.user("client:ann")
    volumes = Volumes(tmp_path, lambda _event: None, accounts.find_former_uids)
    wanted = [("db", VolumeName(persistence_id="v", container_path="data"))]
    volumes.link(tmp_path / "sandbox", wanted, (ANN, ANN))
    volumes.close()
    assert [file.stat().st_uid for file in owners] == [ANN, 200_001, 200_000]
