"""The clusters of a user are found in the user's directory."""

import os
import time
from pathlib import Path
from typing import NoReturn

import pytest

from trimast.auth.identity_directory import CERTIFICATE_FILE, FRESH_S, MASTERS_FILE, are_fresh
from trimast.auth.known_clusters import directory_for, save_masters
from trimast.jobs.masters import MASTERS_VARIABLE, choose_cluster


def test_addresses_of_masters_are_fresh_once_a_leader_has_confirmed_them(tmp_path: Path) -> None:
    """Then short commands may leave out the client that renews certificates."""
    master = {"m1": {"grpc": "a:1", "http": "a:2"}}
    assert not are_fresh(tmp_path)
    save_masters(tmp_path, master)
    assert are_fresh(tmp_path)
    for stamp_s in (0, time.time() + 2 * FRESH_S):
        os.utime(tmp_path / MASTERS_FILE, (stamp_s, stamp_s))
        assert not are_fresh(tmp_path)
    save_masters(tmp_path, master)
    assert are_fresh(tmp_path)


def test_the_home_of_another_user_has_no_clusters_for_this_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(*_: object, **__: object) -> NoReturn:
        raise PermissionError(13, "Permission denied")

    monkeypatch.delenv(MASTERS_VARIABLE, raising=False)
    monkeypatch.setattr(Path, "glob", refuse)
    monkeypatch.setattr(Path, "read_text", refuse)
    assert choose_cluster().masters == ("127.0.0.1:5050", "127.0.0.1:5052")


def test_the_address_of_a_replaced_master_still_names_its_cluster(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("TRIMAST_CLUSTERS", str(tmp_path))
    (login := tmp_path / "prod").mkdir()
    (login / CERTIFICATE_FILE).touch()
    for name in ("m1", "m2", "m3"):
        save_masters(login, {name: {"grpc": f"{name}:1", "http": f"{name}:2"}})
    assert [directory_for(each) for each in ("m1:1", "m3:1", "m4:1")] == [login, login, None]
    assert directory_for("m1:2") == login
