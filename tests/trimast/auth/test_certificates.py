"""Keys that other users may read are refused."""

import os
import stat

import pytest

from trimast.auth.certificates import is_private


@pytest.mark.parametrize(
    ("mode", "owner", "process", "private"),
    [
        (0o600, 10001, 10001, True),
        (0o440, 0, 10001, True),  # A secret of Kubernetes with fsGroup.
        (0o460, 0, 10001, False),
        (0o444, 0, 10001, False),
        (0o440, 10001, 10001, False),
        (0o440, 0, 0, False),
    ],
)
def test_only_root_may_share_a_key_with_a_group(
    monkeypatch: pytest.MonkeyPatch, mode: int, owner: int, process: int, private: bool
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: process)
    status = os.stat_result((stat.S_IFREG | mode, 0, 0, 1, owner, 0, 0, 0, 0, 0))
    assert is_private(status) is private
