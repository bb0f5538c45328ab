"""File modes are converted back to numbers."""

import stat

import pytest

from trimast.agent.mesos.file_calls import _mode


@pytest.mark.parametrize(
    "mode", [0o100644, 0o040755, 0o120777, 0o100000, 0o010600, stat.S_IFREG | 0o777]
)
def test_a_formatted_mode_can_be_parsed(mode: int) -> None:
    assert _mode(stat.filemode(mode)) == mode


def test_setuid_setgid_and_sticky_bits_are_dropped() -> None:
    assert _mode(stat.filemode(0o104755)) == 0o100755
    assert _mode(stat.filemode(0o104644)) == 0o100644
    assert _mode(stat.filemode(0o041777)) == 0o040777
