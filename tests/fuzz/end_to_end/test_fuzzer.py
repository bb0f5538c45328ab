"""A cluster withstands malformed requests for a minute."""

import asyncio
from pathlib import Path
from random import randrange

import pytest

from tests.fuzz.end_to_end.fuzzer import Fuzzer


@pytest.mark.long
@pytest.mark.timeout(900)
def test_no_request_does_harm(tmp_path: Path) -> None:
    fuzzing = Fuzzer(tmp_path / "cluster", seed=randrange(10**6))
    asyncio.run(fuzzing.run(seconds=60))
    assert fuzzing.findings.texts == {}
