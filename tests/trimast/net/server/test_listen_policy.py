"""Processes listen beyond loopback only with --open or certificates."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from trimast.agent.config import AgentConfig
from trimast.master.config import MasterConfig
from trimast.net.server.listen_policy import check_may_listen
from trimast.process.settings import settings_command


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


@pytest.mark.parametrize(
    ("config_type", "flags"),
    [
        (MasterConfig, "--data-dir data --host 0.0.0.0"),
        (AgentConfig, "--masters 127.0.0.1:1 --work-dir data --http-host 0.0.0.0"),
    ],
    ids=["master", "agent"],
)
def test_without_the_setting_the_process_exits_and_names_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, config_type: type[object], flags: str
) -> None:
    def start(_config: object) -> None:
        pytest.fail("the settings were accepted")

    monkeypatch.chdir(tmp_path)
    command = settings_command(config_type, start, name="server", about="")
    result = CliRunner().invoke(command, flags)
    assert result.exit_code == 2
    assert "set --open" in result.stderr
    assert not (tmp_path / "data").exists()
