"""Commands that write the settings again do not undo the choices of an operator."""

import json
import os
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from trimast.cli.errors import InvalidUsage
from trimast.cli.machines.directories import Endpoint, machine
from trimast.cli.machines.init import init
from trimast.cli.machines.join import join_cluster
from trimast.cli.machines.startup import is_running, reset_agent
from trimast.model.identity import IdentityKind
from trimast.model.join_token import JoinToken

ENDPOINT = Endpoint("127.0.0.1", "127.0.0.1")


@pytest.fixture(autouse=True)
def directories(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TRIMAST_CLUSTERS", str(tmp_path / "logins"))
    for kind in ("master", "agent"):
        (tmp_path / kind).mkdir()


def test_a_chosen_backup_directory_stays(tmp_path: Path) -> None:
    here = machine(tmp_path, "master")
    here.write_master_settings("prod", "m1", ENDPOINT)
    here.write_settings({"backup_dir": "/mnt/backups"})
    assert not here.write_master_settings("prod", "m1", ENDPOINT)
    assert here.read_settings()["backup_dir"] == "/mnt/backups"


def test_a_chosen_work_directory_stays(tmp_path: Path) -> None:
    """With another path, the leader would take the agent for a clone after its next reboot."""
    here = machine(tmp_path, "agent")
    here.write_agent_settings(["127.0.0.1:1"], ENDPOINT)
    here.write_settings({"work_dir": "/mnt/work"})
    here.data.symlink_to("/mnt/work")
    assert not here.write_agent_settings(["127.0.0.1:1"], ENDPOINT)
    assert here.read_settings()["work_dir"] == "/mnt/work"


def test_default_paths_follow_a_directory_that_was_copied(tmp_path: Path) -> None:
    original = machine(tmp_path, "master")
    original.write_master_settings("prod", "m1", ENDPOINT)
    copy = machine(tmp_path / "copy", "master")
    shutil.copytree(original.directory, copy.directory)
    copy.check_data_directory()
    copy.write_master_settings("prod", "m1", ENDPOINT)
    assert copy.read_settings()["backup_dir"] == str(copy.directory / "backups")


@pytest.mark.parametrize(("kind", "key"), [("master", "data_dir"), ("agent", "work_dir")])
def test_data_in_another_place_is_not_abandoned(tmp_path: Path, kind: str, key: str) -> None:
    here = machine(tmp_path, kind)
    elsewhere = tmp_path / "faster-disk"
    elsewhere.mkdir()
    here.write_settings({key: str(elsewhere), "identity": str(here.identity)})
    token = JoinToken(IdentityKind(kind), b"", b"", ())
    with pytest.raises(InvalidUsage, match="symbolic link"):
        join_cluster(here, token, ENDPOINT)
    if kind == "agent":
        with pytest.raises(InvalidUsage, match="symbolic link"):
            reset_agent(here)
    else:
        result = CliRunner().invoke(init, ["--dir", str(tmp_path), "--address", "127.0.0.1"])
        assert "symbolic link" in result.output
    assert here.read_settings()[key] == str(elsewhere)
    here.data.symlink_to(elsewhere)
    here.check_data_directory()


def test_a_process_with_its_data_in_another_place_is_found(tmp_path: Path) -> None:
    here = machine(tmp_path, "master")
    elsewhere = tmp_path / "faster-disk"
    elsewhere.mkdir()
    here.write_settings({"data_dir": str(elsewhere)})
    here.ready_file.write_text(json.dumps({"pid": os.getpid()}))
    with (elsewhere / "log").open("w"):
        assert is_running(here)
    assert not is_running(here)
