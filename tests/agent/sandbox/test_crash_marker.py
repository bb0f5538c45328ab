"""No content of a sandbox keeps the agent from starting after a crash of its machine."""

import os
import time
from pathlib import Path

from trimast.agent.sandbox.compat.crash_marker import WRITEBACK_S, is_unsynced, mark_unsynced
from trimast.process.tree_walk import DEPTH_MAX


def test_a_sandbox_that_is_too_deep_to_examine_counts_as_unsynced(tmp_path: Path) -> None:
    deep = tmp_path / "deep"
    deep.joinpath(*"d" * (DEPTH_MAX + 1)).mkdir(parents=True)
    shallow = tmp_path / "shallow"
    (shallow / "d").mkdir(parents=True)
    running = tmp_path / ".running"
    running.write_text("an earlier boot")
    crashed_s = time.time() + 2 * WRITEBACK_S
    os.utime(running, (crashed_s, crashed_s))
    mark_unsynced(tmp_path, [deep, shallow])
    assert is_unsynced(deep)
    assert not is_unsynced(shallow)
