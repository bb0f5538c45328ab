"""Only a missing or closed socket means that a task has no terminal."""

import asyncio
import errno
from pathlib import Path

import pytest

from tests.harness.agent.one_agent import KEY
from trimast.agent.runtime.terminals import Terminals
from trimast.model.ids import LaunchId

LAUNCH = LaunchId(KEY, 7)


@pytest.mark.parametrize("name", [".", "missing"])
def test_a_task_without_a_socket_has_no_terminal(tmp_path: Path, name: str) -> None:
    assert asyncio.run(Terminals(tmp_path / name).attach(LAUNCH)) is None


def test_another_error_is_not_taken_for_a_missing_terminal(tmp_path: Path) -> None:
    directory = tmp_path / "loop"
    directory.symlink_to(directory)
    with pytest.raises(OSError, match=rf"Errno {errno.ELOOP}\b"):
        asyncio.run(Terminals(directory).attach(LAUNCH))
