"""The secrets of a task are on a tmpfs from its start until the agent forgets it."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, KEY, task_info
from trimast.agent.core.effects import StartProcess
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.secrets import TaskSecrets, has_secrets
from trimast.model.agent_link import TaskSecret
from trimast.model.container import ContainerInfo, ImageInfo
from trimast.model.ids import LaunchId

LAUNCH = LaunchId(KEY, 7)
SECRET = TaskSecret("PASSWORD", "PW", "pw", b"hunter2\n")
ORDER = StartProcess(AGENT, KEY, 7, task_info(KEY), "", secrets=(SECRET,))


@pytest.fixture
def secrets(tmp_path: Path) -> Iterator[TaskSecrets]:
    secrets = TaskSecrets(tmp_path)
    secrets.expect(LAUNCH)
    yield secrets
    secrets.delete_all()


def test_a_restarted_agent_keeps_only_known_secrets(secrets: TaskSecrets, tmp_path: Path) -> None:
    variables = dict(secrets.deliver(ORDER, None)[0].task.command.environment)
    file = Path(variables["TRIMAST_SECRETS"], "pw")
    assert (variables["PW"], file.read_bytes()) == ("hunter2", b"hunter2\n")
    assert file.stat().st_mode & 0o777 == 0o400
    (stderr := tmp_path / "stderr").write_text("bad hunter2")
    restarted = TaskSecrets(tmp_path)
    restarted.keep(LAUNCH)
    restarted.delete_unknown()
    assert restarted.read_last_lines(LAUNCH, str(stderr))[-1] == "bad REDACTED"
    TaskSecrets(tmp_path).delete_unknown()
    assert not file.parent.parent.exists()
    assert restarted.read_last_lines(LAUNCH, str(stderr)) == []


def test_a_variable_with_several_lines_stays_off_the_command_line(secrets):
    command = replace(ORDER.task.command, environment=(("KEY", "hunter2\nmore"), ("A", "1")))
    on_host = replace(ORDER, task=replace(ORDER.task, command=command), secrets=())
    task = replace(on_host.task, container=ContainerInfo(image=ImageInfo("redis")))
    in_image = replace(on_host, task=task)
    assert (has_secrets(on_host), has_secrets(in_image)) == (False, True)
    order, options = secrets.deliver(in_image, None)
    assert "hunter2" not in repr((order, options))
    assert ("A", "1") in order.task.command.environment
    files = options[0].partition("src=")[2].partition(",")[0]
    assert Path(files, ".env").read_text() == "export KEY='hunter2\nmore'\n"


def test_podman_never_gets_a_value(secrets: TaskSecrets, tmp_path: Path) -> None:
    task = replace(ORDER.task, container=ContainerInfo(image=ImageInfo("redis")))
    order, options = secrets.deliver(replace(ORDER, task=task), None)
    assert "--init" in options
    on_disk = [file.read_text() for file in tmp_path.rglob("*") if file.is_file()]
    assert "hunter2" not in repr((order, options, on_disk))


def test_with_selinux_the_secrets_and_their_script_are_labeled(
    secrets: TaskSecrets, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.agent.runtime.podman.security_modules.SELINUX_MODE", tmp_path)
    task = replace(ORDER.task, container=ContainerInfo(image=ImageInfo("redis")))
    _, options = secrets.deliver(replace(ORDER, task=task), None)
    assert sum(option.endswith(",ro,relabel=shared") for option in options) == 2


def test_a_task_does_not_start_without_its_secret(secrets: TaskSecrets) -> None:
    with pytest.raises(CannotStart, match="secrets: why"):
        secrets.deliver(replace(ORDER, secrets=(replace(SECRET, error="why"),)), None)
