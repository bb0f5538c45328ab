"""Processes listen beyond loopback only with --open or certificates."""

import asyncio
from pathlib import Path

import pytest

from tests.harness.clients.command import trimast
from trimast.model.listen_policy import check_may_listen


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "localhost"])
def test_loopback_needs_no_setting(host: str) -> None:
    check_may_listen("host", host, is_open=False)


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "10.0.0.1", "a-name", ""])
def test_other_addresses_need_a_setting(host: str) -> None:
    check_may_listen("host", host, is_open=True)
    with pytest.raises(ValueError, match=r"open to other machines.* set --open"):
        check_may_listen("host", host, is_open=False)


@pytest.mark.parametrize(("host", "shown"), [("a-name", "a-name"), ("", "every address")])
def test_the_error_names_the_address(host: str, shown: str) -> None:
    with pytest.raises(ValueError, match=shown):
        check_may_listen("host", host, is_open=False)


@pytest.mark.heavy
@pytest.mark.parametrize(
    "command",
    [
        ("master", "--data-dir", "data", "--host", "0.0.0.0"),
        ("agent", "--masters", "127.0.0.1:1", "--work-dir", "data", "--http-host", "0.0.0.0"),
    ],
)
def test_without_the_setting_the_process_exits_and_names_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    monkeypatch.chdir(tmp_path)
    ended = asyncio.run(trimast(*command))
    assert ended.code == 2
    assert "set --open" in ended.err
    assert not (tmp_path / "data").exists()
