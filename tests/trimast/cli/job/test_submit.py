"""Options and files of `trimast submit` become the fields of docs/reference/jobs.md."""

import io
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner

from tests.harness.clients.command import invoke, trimast
from tests.harness.clients.fake_master import FakeMaster, run
from trimast.cli.__main__ import cli
from trimast.cli.job.item_files import read_lines
from trimast.cli.job.submit import _from_file, add_job_options, build_job_fields
from trimast.net.server.http_server import json_error


def fields_of(*arguments: str) -> dict[str, Any]:
    """The submitted fields for `true` with these options, except the name."""
    found: dict[str, Any] = {}

    @add_job_options()
    @click.command()
    def submit(**options: Any) -> None:
        found.update(build_job_fields(["true"], options))

    result = CliRunner().invoke(submit, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert found.pop("name").startswith("true-")
    assert found.pop("command") == ["true"]
    return found


@pytest.mark.parametrize(
    ("arguments", "fields"),
    [
        ("", {}),
        ("--count 3 --retries 2", {"count": 3, "retries": 2}),
        ("--memory 512", {"memory": 512}),
        ("--memory 2G --strategy spread", {"memory": "2G", "strategy": "spread"}),
        ("--retries always", {"retries": "always"}),
        ("--env A=1 --constraint ssd", {"env": {"A": "1"}, "constraints": ["ssd"]}),
        ("--ports 1 --health /ready", {"ports": 1, "health": {"http": "/ready"}}),
        ("--gang --service", {"gang": True, "service": True}),
        (
            "--cron @daily --cron-time-zone Asia/Tokyo",
            {"cron": {"schedule": "@daily", "time_zone": "Asia/Tokyo"}},
        ),
        ("--update-max-parallel 2", {"update": {"max_parallel": 2}}),
    ],
)
def test_options_become_fields_of_the_job(arguments: str, fields: dict[str, Any]) -> None:
    assert fields_of(*arguments.split()) == fields


def test_a_variable_without_a_value_is_passed_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """So a secret is on no command line."""
    monkeypatch.setenv("DB_PASSWORD", "a=b")
    assert fields_of("--env", "DB_PASSWORD") == {"env": {"DB_PASSWORD": "a=b"}}
    monkeypatch.delenv("DB_PASSWORD")
    result = CliRunner().invoke(cli, ["submit", "--env", "DB_PASSWORD", "--", "true"])
    assert "DB_PASSWORD is not set in your environment" in result.output


def test_lines_are_utf8_and_end_only_at_line_breaks() -> None:
    text = "é\u2028b\x0b\r\n\na\fb\rc\n"
    assert read_lines(io.BytesIO(text.encode())) == ["é\u2028b\x0b", "a\fb", "c"]


@pytest.mark.parametrize(
    ("text", "told"),
    [
        (b"a\n\xe9\n", "{path}: line 2 is not UTF-8 text; save the file as UTF-8"),
        (b"", "{path} has no lines"),
    ],
)
def test_a_file_of_lines_is_refused_with_the_line(text: bytes, told: str, tmp_path: Path) -> None:
    path = tmp_path / "items"
    path.write_bytes(text)
    result = CliRunner().invoke(cli, ["submit", "--each-line", str(path), "--", "true"])
    assert result.exit_code == 2
    assert told.format(path=path) in result.output


@pytest.mark.parametrize(
    ("text", "told"),
    [
        (b'name = "\xe9"', "job.toml cannot be read"),
        (b'comand = "true"', "unknown field 'comand'; did you mean 'command'?"),
        (b"count = 2", "command: is required, and must be a string, or a list"),
        (b"command = []", "command: must be a string, or a list of strings"),
        (b'command = ""', "command: must be a string, or a list of strings"),
        (b'name = "a"\ncommand = [""]', "command: must be a string, or a list of strings"),
        (b'name = "a"\ncommand = ["a", 1]', "begins with the program, not ['a', 1]"),
        (b'command = "a"\nname = 0', "name: must be a string, not 0"),
        (b'command = "a"\nenv = ["A=1"]', "env: must be a mapping of names to strings, not ['A"),
        (b'command = "a"\nenv = 3', "env: must be a mapping of names to strings, not 3"),
        (b'command = "a"\nenv = {A = 1}', "env: must be a mapping of names to strings, not {'A"),
        (b'command = "a"\nfiles = 5', "files: must be a list of paths"),
        (b'command = "a"\nfiles = [1]', "files: must be a list of paths"),
        (b'command = "a"\nfiles = [""]', "files: must be a list of paths"),
        (b'command = "a"\nfiles = ["."]\nuris = 3', "uris: must be a list of strings or"),
        (b'command = "a"\nclean = "no"', "clean: must be true or false, not 'no'"),
        (b"command = 3", "command: must be a string, or a list of strings"),
        (b"command = [3]", "command: must be a string, or a list of strings"),
        (b'command = "a"\nafter = 2026-01-02', "after: must be a string, number, list or mapping"),
    ],
)
def test_a_file_with_wrong_types_is_refused_with_the_field(
    text: bytes, told: str, tmp_path: Path
) -> None:
    path = tmp_path / "job.toml"
    path.write_bytes(text)
    result = CliRunner().invoke(cli, ["submit", "--master", "127.0.0.1:1", str(path)])
    assert result.exit_code == 2
    assert told in result.output


@pytest.mark.parametrize(
    ("text", "options", "fields"),
    [
        ('env = {A = "1", B = "2"}', {"env": ["B=3"]}, {"env": {"A": "1", "B": "3"}}),
        (
            'health = {command = "true", interval = "1s"}',
            {"health_http": "/ready"},
            {"health": {"http": "/ready", "interval": "1s"}},
        ),
        (
            'cron = "@daily"',
            {"cron_time_zone": "Asia/Tokyo"},
            {"cron": {"schedule": "@daily", "time_zone": "Asia/Tokyo"}},
        ),
    ],
)
def test_an_option_changes_only_its_own_name_in_a_table_of_the_file(
    text: str, options: dict[str, Any], fields: dict[str, Any], tmp_path: Path
) -> None:
    path = tmp_path / "job.toml"
    path.write_text(f'name = "job"\n{text}')
    assert _from_file(path, {"name": None, **options}) == {"name": "job", **fields}


def test_a_job_that_can_never_start_is_submitted_with_a_warning() -> None:
    async def story() -> None:
        master = FakeMaster()
        warnings = ["no agent can ever run it", "1 agent is too small: a1"]
        submitted = {"name": "big", "is_changed": True, "warnings": warnings}
        master.api.responses["POST /v1/jobs"] = submitted
        async with master:
            to = ("--master", master.http)
            result = await invoke("submit", "--name", "big", *to, "--", "true")
        assert (result.code, result.out) == (0, "big\n")
        assert result.err == (
            "trimast: big: no agent can ever run it\n  1 agent is too small: a1\n"
        )

    run(story())


@pytest.mark.parametrize("flag", ["--time-limit", "--cron", "--name", "--image", "--retries"])
def test_an_empty_option_is_refused(flag: str) -> None:
    result = CliRunner().invoke(cli, ["submit", "--master", "127.0.0.1:1", f"{flag}=", "true"])
    assert result.exit_code == 2
    assert f"{flag} is empty: give it a value, or omit the option" in result.output


@pytest.mark.parametrize("verb", ["submit", "run"])
def test_a_job_that_the_master_finds_invalid_is_a_usage_error(verb: str) -> None:
    async def story() -> None:
        master = FakeMaster()
        master.api.responses["POST /v1/jobs"] = json_error(400, "retries: must be an integer")
        async with master:
            result = await trimast(verb, "--retries", "x", "--master", master.http, "--", "true")
        assert (result.code, result.err) == (2, "trimast: retries: must be an integer\n")

    run(story())
