"""`trimast master` refuses unsafe and invalid settings with a clear message."""

import asyncio
import socket
from pathlib import Path
from unittest.mock import patch

import pytest
from click.testing import CliRunner, Result
from structlog.testing import capture_logs

from tests.harness.clients.command import trimast
from trimast.auth.bootstrap import bootstrap_identities
from trimast.master.__main__ import ABOUT, start
from trimast.master.config import MasterConfig
from trimast.model.access import Level
from trimast.process.settings import settings_command
from trimast.replication.storage.data_directory import DataDirectory

NEAR = "m1=127.0.0.1:5053/127.0.0.1:5052/127.0.0.1:5050,m2=127.0.0.1:6053/h:1/h:2"
FAR = "m1=10.0.0.1:5053/10.0.0.1:5052/10.0.0.1:5050,m2=10.0.0.2:5053/10.0.0.2:1/10.0.0.2:2"


def basic_flags(directory: Path) -> list[str]:
    return ["--id", "m1", "--cluster", "blue", "--data-dir", str(directory / "data")]


def fail_to_start(directory: Path, peers: str, *flags: str) -> Result:
    """Run a master in this process, which must exit before it creates its data directory."""
    command = settings_command(MasterConfig, start, name="master", about=ABOUT)
    arguments = [*basic_flags(directory), "--peers", peers, *flags]
    # The logs and the limits of this process must stay as they are.
    with (
        patch("trimast.master.__main__.set_up_logs"),
        patch("trimast.master.assembly.raise_open_files_limit", return_value=20_000),
    ):
        result = CliRunner().invoke(command, arguments, catch_exceptions=False)
    assert "Traceback" not in result.stderr
    assert not (directory / "data").exists()
    return result


def usage_error(directory: Path, peers: str, *flags: str) -> str:
    """Return the error for settings that are refused before anything starts."""
    result = fail_to_start(directory, peers, *flags)
    assert result.exit_code == 2
    return result.stderr


def startup_error(directory: Path, peers: str, *flags: str) -> str:
    """Return the only line that a master writes when it refuses a file."""
    with capture_logs() as logs:
        result = fail_to_start(directory, peers, *flags)
    assert result.exit_code == 1
    assert result.stderr.count("\n") == 1
    assert logs == []
    return result.stderr


def test_plaintext_on_a_network_is_refused(tmp_path: Path) -> None:
    error = usage_error(tmp_path, FAR)
    for words in ("plaintext on 10.0.0.2,", "trimast init", "--raft-insecure"):
        assert words in error


def test_invalid_peers_are_named(tmp_path: Path) -> None:
    error = usage_error(tmp_path, "m1=here")
    assert "'m1=here' should be" in error


def test_invalid_origins_are_named(tmp_path: Path) -> None:
    error = usage_error(tmp_path, NEAR, "--jsonp-origins", "m1:5050")
    assert "jsonp_origins must contain origins such as http://10.0.0.1:5050, not 'm1:5050'" in error


@pytest.mark.parametrize(
    ("flag", "words"),
    [
        ("--raft-insecure", "identity and raft_insecure cannot be combined"),
        ("--open", "cannot be combined"),
    ],
)
def test_contradictory_settings_are_refused(tmp_path: Path, flag: str, words: str) -> None:
    error = usage_error(tmp_path, FAR, flag, "--identity", "/nowhere")
    assert words in error


@pytest.mark.parametrize(
    ("directory", "words"),
    [
        ("m2", "belongs to trimast://blue/master/m2, and this is trimast://blue/master/m1"),
        ("m9", "m9/ca.pem cannot be read: No such file or directory"),
    ],
)
def test_certificates_of_another_master_are_refused(
    tmp_path: Path, directory: str, words: str
) -> None:
    bootstrap_identities(
        "blue",
        {"m2": (tmp_path / "tls" / "m2", {"http": "h:2"})},
        {"ann": (tmp_path / "ann", Level.ADMIN)},
    )
    error = startup_error(tmp_path, NEAR, "--identity", str(tmp_path / "tls" / directory))
    assert words in error


def test_a_damaged_configuration_is_refused(tmp_path: Path) -> None:
    held = DataDirectory.claim(tmp_path / "data")
    held.open_identity("blue", "m1")
    held.release()
    (tmp_path / "data" / "configuration").write_text("half wr")
    ended = asyncio.run(trimast("master", *basic_flags(tmp_path)))
    assert (ended.code, ended.err.count("\n")) == (1, 1)
    assert f"{tmp_path / 'data'}: configuration is damaged" in ended.err


def test_credentials_that_others_can_read_are_refused_at_the_start(tmp_path: Path) -> None:
    credentials = tmp_path / "credentials"
    credentials.write_text("alice s3cret\n")
    credentials.chmod(0o644)
    one = "m1=127.0.0.1:5053/127.0.0.1:5052/127.0.0.1:5050"
    error = startup_error(tmp_path, one, "--credentials", str(credentials))
    assert f"{credentials} is readable by other users: chmod 600 {credentials}" in error
    assert "s3cret" not in error


def test_a_busy_grpc_port_is_the_last_message(tmp_path: Path) -> None:
    """The gRPC server is never started, and its finalizer must not fail when Python exits."""
    with socket.create_server(("127.0.0.1", 0)) as busy:
        port = busy.getsockname()[1]
        options = f"--id m1 --data-dir {tmp_path} --raft-port 0 --http-port 0 --grpc-port {port}"
        result = asyncio.run(trimast("master", *options.split()))
    assert result.code == 1, result.err
    assert str(port) in result.err.splitlines()[-1], result.err
