"""The account of a master gains nothing from the commands that root runs in its directory."""

import json
import os
import pwd
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from click.testing import CliRunner

from trimast.auth.identity_directory import FORMER_MASTERS_FILE, former_masters_in, write_private
from trimast.cli.errors import Failed
from trimast.cli.machines import startup
from trimast.cli.machines.directories import Machine, machine
from trimast.process.settings import settings_command

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
ACCOUNT = pwd.getpwnam("daemon")


@pytest.fixture
def master() -> Iterator[Machine]:
    with TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)
        here = machine(Path(directory), "master")
        here.directory.mkdir(mode=0o700)
        os.chown(here.directory, ACCOUNT.pw_uid, ACCOUNT.pw_gid)
        yield here


@pytest.fixture
def marker(master: Machine) -> Path:
    """A file that only root can read and change, in a directory of root."""
    path = master.directory.parent / "of-root" / "marker"
    path.parent.mkdir(mode=0o755)
    write_private(path, b"marker = 1")
    return path


def test_start_gives_the_account_nothing_that_its_links_lead_to(
    master: Machine, marker: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl = tmp_path / "systemctl"
    systemctl.write_text(f"#!/bin/sh\necho {ACCOUNT.pw_name}\n")
    systemctl.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(startup, "SYSTEMD", tmp_path)
    monkeypatch.setattr(startup, "SETTINGS_OF_UNITS", tmp_path)
    monkeypatch.setattr(startup, "START_TIMEOUT_S", 0)
    master.data.symlink_to(marker.parent)
    master.identity.mkdir()
    (master.identity / "symbolic").symlink_to(marker)
    (master.identity / "hard").hardlink_to(marker)
    (master.identity / "regular").touch()
    with pytest.raises(Failed, match="not ready"):
        startup.start(master)
    assert marker.owner() == marker.parent.owner() == "root"
    assert master.identity.owner() == (master.identity / "regular").owner() == ACCOUNT.pw_name


def test_start_shows_why_a_unit_has_failed(
    master: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    scripts = {"systemctl": 'test "$1" != enable', "journalctl": "echo the data is too old"}
    for name, script in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(startup, "SYSTEMD", tmp_path)
    monkeypatch.setattr(startup, "SETTINGS_OF_UNITS", tmp_path)
    with pytest.raises(Failed, match="the data is too old"):
        startup.start(master)


def test_start_appends_no_log_to_a_file_of_root(master: Machine, marker: Path) -> None:
    master.log.symlink_to(marker)
    with pytest.raises((PermissionError, Failed)):
        startup.start(master)
    assert marker.read_bytes() == b"marker = 1"
    assert os.getresuid() == (0, 0, 0)


def test_stop_kills_no_process_of_root(master: Machine, marker: Path) -> None:
    master.data.symlink_to(marker.parent)
    with (
        marker.open("a") as file,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=file) as process,
    ):
        master.ready_file.write_text(json.dumps({"pid": process.pid}))
        startup.stop(master)
        assert process.poll() is None


def test_join_neither_moves_nor_copies_files_of_root(master: Machine, marker: Path) -> None:
    master.data.symlink_to(marker.parent)
    master.settings.symlink_to(marker)
    with pytest.raises(PermissionError):
        master.set_aside(master.data)
    with pytest.raises(PermissionError):
        master.write_settings({"id": "m1"})
    assert marker.exists()


def test_a_renewal_stays_in_the_files_of_the_account(master: Machine, marker: Path) -> None:
    master.identity.symlink_to(marker.parent)
    link_of_root = master.directory.parent / "prod@m1"
    link_of_root.symlink_to(master.identity)
    for identity in (master.identity, link_of_root):
        with pytest.raises(PermissionError, match="controls the link identity"):
            write_private(identity / marker.name, b"changed")
    (master.directory / FORMER_MASTERS_FILE).symlink_to(marker)
    assert former_masters_in(master.directory) == []
    os.chown(marker.parent, ACCOUNT.pw_uid, ACCOUNT.pw_gid)
    write_private(link_of_root / marker.name, b"changed")


@dataclass
class NoSettings:
    """The settings of a server that has none."""


def test_root_runs_no_server_with_the_settings_of_the_account(
    master: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.process.service_account.MASTER_ACCOUNT", ACCOUNT.pw_name)
    master.settings.touch()
    command = settings_command(NoSettings, print, name="master", about="")
    result = CliRunner().invoke(command, ["--config", str(master.settings)])
    assert "root must not run with these settings" in result.output
