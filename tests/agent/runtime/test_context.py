"""A task gets its job's context, as far as the agent supports it."""

import pytest

from trimast.agent.runtime.context import apply_context
from trimast.model.jobs.context import CONTEXT_VARIABLE


@pytest.mark.parametrize(
    ("context", "own", "expected"),
    [
        ("LANG=xx_XX.UTF-8 LC_TIME=C", {}, {"LANG": "C.UTF-8", "LC_TIME": "C"}),
        ("LANG=C TZ=Europe/Berlin", {"TZ": "UTC"}, {"LANG": "C", "TZ": "UTC"}),
        ("TZ=Europe/Berlin zone_rule=CET-1", {}, {"TZ": "Europe/Berlin"}),
        ("TZ=Mars/Olympus zone_rule=MTC-3", {}, {"TZ": "MTC-3"}),
        ("LD_PRELOAD=evil.so umask=999", {}, {}),
    ],
)
def test_the_context_becomes_variables(
    context: str, own: dict[str, str], expected: dict[str, str]
) -> None:
    assert apply_context({CONTEXT_VARIABLE: context, **own}) == (expected, None)


def test_the_umask_is_octal() -> None:
    assert apply_context({CONTEXT_VARIABLE: "umask=027"}) == ({}, 0o027)
