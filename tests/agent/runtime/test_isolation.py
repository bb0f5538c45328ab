from pathlib import Path

import pytest

from trimast.agent.runtime.isolation import DEFAULT_CAPABILITIES, default_capabilities


@pytest.mark.parametrize(
    ("effective", "found"),
    [("101", ("CHOWN", "SETPCAP")), ("1ffffffffff", DEFAULT_CAPABILITIES), ("ff", None)],
)
def test_tasks_get_the_usual_capabilities_that_the_agent_has_itself(
    tmp_path: Path, effective: str, found: tuple[str, ...] | None
) -> None:
    (tmp_path / "status").write_text(f"Name:\tx\nCapEff:\t{effective}\n")
    assert default_capabilities(tmp_path / "status") == found
