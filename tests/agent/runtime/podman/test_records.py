"""The records of containers on disk."""

import stat
from pathlib import Path

from tests.harness.launcher.rig import launch_id
from trimast.agent.runtime.podman.records import (
    ContainerRecord,
    ContainerRecords,
    container_name,
    read_last_error,
)

RECORD = ContainerRecord(
    container_name(launch_id("t"), "owner"),
    launch_id("t"),
    "/trimast/a/task-b",
    False,
    64,
    "/x/stderr",
)


def test_a_record_exists_until_it_is_dropped(tmp_path: Path) -> None:
    records = ContainerRecords(tmp_path / "containers")
    assert records.all() == []
    records.store(RECORD)
    records.add_run_files(RECORD.name, "A=1\n")
    env_file = records.env_file(RECORD.name)
    assert (env_file.read_text(), stat.S_IMODE(env_file.stat().st_mode)) == ("A=1\n", 0o600)
    assert ContainerRecords(tmp_path / "containers").all() == [RECORD]
    assert not records.has_started(RECORD.name)
    for file in (records.id_file, records.monitor_file, records.pid_file):
        file(RECORD.name).write_text("5")
    assert records.has_started(RECORD.name)
    (tmp_path / "containers" / f".{RECORD.name}.pid").touch()  # runc leaves this on a full disk.
    records.drop(RECORD.name)
    assert list((tmp_path / "containers").iterdir()) == []


def test_an_incomplete_record_is_deleted(tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text("{")
    (tmp_path / "b.json").write_text('{"name": "b"}')
    assert ContainerRecords(tmp_path).all() == []
    assert list(tmp_path.iterdir()) == []


def test_the_error_is_the_last_line_of_the_output(tmp_path: Path) -> None:
    said = tmp_path / "stderr"
    said.write_text("time=now level=warning\nError: no such thing\n\n")
    assert read_last_error(str(said)) == "no such thing"
    assert read_last_error(str(tmp_path / "none")) == ""
    (tmp_path / "link").symlink_to(said)
    assert read_last_error(str(tmp_path / "link")) == "", "it is the task's directory"
