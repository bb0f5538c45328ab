"""Resolvers of tasks with a network of their own. For the rest, see
`tests/agent/runtime/test_bridge.py`."""

from pathlib import Path

import pytest

from trimast.agent.launcher import bridge as launcher_bridge
from trimast.agent.launcher.bridge import ADD, Bridge, call_plugin, resolvers_for_tasks


@pytest.mark.parametrize(
    ("own", "uses_real_ones"),
    [
        ("nameserver 127.0.0.53\noptions edns0\n", True),
        ("nameserver 10.0.0.2\nnameserver 127.0.0.1\n", False),
        ("search example.org\n", False),
    ],
)
def test_resolvers_on_loopback_are_replaced(tmp_path: Path, own: str, uses_real_ones: bool) -> None:
    (tmp_path / "own").write_text(own)
    real = tmp_path / "real"
    assert resolvers_for_tasks(str(tmp_path / "own"), str(real)) == "", "there are no others"
    real.write_text("nameserver 10.0.0.2\n")
    found = resolvers_for_tasks(str(tmp_path / "own"), str(real))
    assert found == (str(real) if uses_real_ones else "")


def test_a_plugin_that_hangs_is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(launcher_bridge, "PLUGIN_MAX_S", 0)
    program = tmp_path / "bridge"
    program.write_text("#!/bin/sh\nexec sleep 60\n")
    program.chmod(0o755)
    bridge = Bridge("task", str(tmp_path), (), "")
    with pytest.raises(OSError, match="the CNI plugin bridge has failed: status -9"):
        call_plugin(ADD, bridge, {"type": "bridge"})
