"""A hook gets its token on stdin, and its failure is described without the token."""

import asyncio
import os

import pytest

from trimast.master.server.hooks import run_hook

TOKEN = "trimast1-a-secret@10.0.0.1:5050"


@pytest.mark.parametrize(
    ("script", "timeout_ms", "error"),
    [
        ("grep -q secret", 60_000, ""),
        ("echo first; cat >&2; exit 3", 60_000, "exited with 3: trimast1-a-REDACTED@10.0.0.1:5050"),
        ("kill -9 $$", 60_000, "was killed by signal 9"),
        ("sleep 600", 1, "timed out after 1ms"),
    ],
)
def test_the_exit_of_a_hook_is_described(script: str, timeout_ms: int, error: str) -> None:
    call = run_hook(["/bin/sh", "-c", script], dict(os.environ), TOKEN, timeout_ms)
    assert asyncio.run(call) == error


def test_a_missing_hook_is_a_failure() -> None:
    assert asyncio.run(run_hook(["/no/hook"], {}, "", 1)).startswith("could not be started")
