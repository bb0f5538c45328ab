"""Settings as flags."""

from pathlib import Path

from agent.config import AgentConfig
from master.config import MasterConfig
from trimast.edge.mesos.flags import flags_of


def test_every_setting_is_shown_as_text() -> None:
    peers = ("m1=h:1/h:2/h:3", "m2=h:4/h:5/h:6")
    flags = flags_of(MasterConfig(data_dir=Path("/data"), peers=peers))
    assert (flags["data_dir"], flags["http_port"]) == ("/data", "5050")
    assert flags["peers"] == ",".join(peers)
    assert (flags["log_json"], flags["identity"]) == ("false", "")
    assert all(isinstance(text, str) for text in flags.values())


def test_settings_that_may_contain_secrets_can_be_hidden() -> None:
    config = AgentConfig(masters=("a:1", "b:2"), work_dir=Path("w"), podman_run_args="--env A=b")
    flags = flags_of(config, frozenset({"podman_run_args"}))
    assert "podman_run_args" not in flags
    assert flags["executor_token"] == "true"
