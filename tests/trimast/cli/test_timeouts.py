"""Every command obeys its --timeout, and says whether a write may have taken effect."""

import asyncio
import os
import socket
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import click
import pytest

from tests.harness.clients.command import CommandResult, trimast
from tests.harness.clients.fake_master import FakeMaster, a_row
from trimast.cli.__main__ import cli
from trimast.cli.connection import Target, resolve_masters
from trimast.master.views.rows import AgentRow, TaskRow
from trimast.model.identity import IdentityKind
from trimast.model.join_token import JoinToken
from trimast.net.errors import NO_EFFECT, UNKNOWN_EFFECT

pytestmark = pytest.mark.long

SITECUSTOMIZE = """
import re
from importlib.machinery import SourceFileLoader

execute = SourceFileLoader.exec_module

def execute_and_raise_timeouts(loader, module):
    execute(loader, module)
    if not module.__name__.startswith("trimast."):
        return
    for name, value in list(vars(module).items()):
        if re.fullmatch(".*TIMEOUT.*_S", name) and value >= 10:
            setattr(module, name, 3600.0)

SourceFileLoader.exec_module = execute_and_raise_timeouts
"""
PARALLEL_COMMANDS = 4
MEMBER = "m4=127.0.0.1:1/127.0.0.1:2/127.0.0.1:3"
ARGUMENTS = {
    "agent set": "x --needs gpus",
    "backup": "--out backup",
    "cancel": "x",
    "config reset": "offer_timeout_ms",
    "config set": "offer_timeout_ms 90s",
    "grant": "ann viewer",
    "handover": "ann --to bob",
    "account": "ann --assigned",
    "job forget": "x",
    "job hold": "x",
    "job move": "x.0",
    "job release": "x",
    "job scale": "x 2",
    "lockout": "--since 1d --yes",
    "master add": MEMBER,
    "master replace": f"m2 {MEMBER}",
    "revoke": "user ann",
    "role set": "x --weight 2",
    "run": "-- true",
    "secret set": "x --file input",
    "sso link": "ann --subject x",
    "sso set": "--issuer https://127.0.0.1:1 --client-id x",
    "submit": "-- true",
    "template issue": "templates --masters 127.0.0.1",
    "token revoke": "token",
    "volume delete": "x",
}
"""The arguments of the commands for which "x" in place of each required argument is invalid."""
LOCAL_ONLY = {"drill kill-agent"}
SERVERS = {"proxy", "web"}


@pytest.fixture(autouse=True)
def _no_default_timeouts(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Make a command hang if it uses the default timeout, or a longer one, instead of --timeout."""
    directory = tmp_path_factory.mktemp("site")
    (directory / "sitecustomize.py").write_text(SITECUSTOMIZE)
    monkeypatch.setenv("PYTHONPATH", str(directory), prepend=os.pathsep)


def walk(command: click.Command, path: tuple[str, ...]) -> Iterator[tuple[str, click.Command]]:
    if not isinstance(command, click.Group):
        yield " ".join(path), command
        return
    context = click.Context(command)
    for name in command.list_commands(context):
        child = command.get_command(context, name)
        assert child is not None
        yield from walk(child, (*path, name))


def list_commands() -> list[tuple[str, str]]:
    """Return the shortest name and the arguments of each command that connects to masters."""
    names: dict[click.Command, str] = {}
    for name, command in sorted(walk(cli, ()), key=lambda entry: len(entry[0])):
        names.setdefault(command, name)
    commands = [("submit", "--file input -- true")]
    for command, name in names.items():
        parameters = {parameter.name for parameter in command.params}
        if {"master", "timeout_s"} <= parameters and name not in LOCAL_ONLY:
            required = " ".join("x" for parameter in command.params if parameter.required)
            commands.append((name, ARGUMENTS.get(name, required)))
    return commands


async def run_with_timeout(
    name: str, arguments: str, master: FakeMaster | socket.socket
) -> CommandResult:
    """Run a command with --timeout. Raise TimeoutError if it hangs."""
    if isinstance(master, FakeMaster):
        address = master.http
    else:
        address = f"127.0.0.1:{master.getsockname()[1]}"
    words = f"{name} --master {address} --timeout 1 {arguments}".split()
    result = await trimast(*words)
    assert result.code != click.UsageError.exit_code, result.err
    assert "Traceback" not in result.err, result.err[-200:]
    return result


async def check_frozen_master(name: str, arguments: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        result = await run_with_timeout(name, arguments, frozen)
    assert result.code != 0
    assert UNKNOWN_EFFECT not in result.err


async def check_hung_reads(name: str, arguments: str) -> None:
    if name in SERVERS:
        return
    async with FakeMaster() as master:
        master.api.hung_methods = {"GET", "POST", "PUT", "PATCH", "DELETE"}
        await run_with_timeout(name, arguments, master)


async def check_hung_writes(name: str, arguments: str) -> None:
    if name in SERVERS or name == "task attach":  # That needs a terminal, and writes nothing.
        return
    async with FakeMaster() as master:
        master.agents = [a_row(AgentRow, id="x", http="127.0.0.1:1")]
        master.tasks = [
            a_row(TaskRow, id="x", framework_id="f", agent_id="x", fence=1, state="TASK_RUNNING")
        ]
        master.api.hung_methods = {"POST", "PUT", "PATCH", "DELETE"}
        result = await run_with_timeout(name, arguments, master)
    reads = {"GET /v1/status/master", "POST /v1/job-states", "POST /v1/backups"}
    routes = {request.route for request in master.api.received} - reads
    if routes == {"POST /v1/leader/confirm"}:
        assert NO_EFFECT in result.err, result.err
    elif any(not route.startswith("GET") for route in routes):
        assert result.code != 0
        assert UNKNOWN_EFFECT in result.err, result.err


def test_the_default_timeout_does_not_stop_a_command_with_many_requests() -> None:
    budget = resolve_masters(Target(master="a:1")).budget
    with budget.spend(3_600) as timeout_s:
        assert timeout_s == 3_600


def test_the_requests_of_a_command_share_its_timeout() -> None:
    def cancel_slowly(_request: object) -> dict[str, object]:
        time.sleep(0.3)
        return {"name": "x", "is_changed": True}

    async def story() -> None:
        async with FakeMaster() as master:
            master.api.responses["POST /v1/jobs/x/cancel"] = cancel_slowly
            result = await run_with_timeout("cancel", "x " * 40, master)
        assert "the next request was not sent" in result.err
        routes = [request.route for request in master.api.received]
        assert result.err.count("is being cancelled") == routes.count("POST /v1/jobs/x/cancel")

    asyncio.run(story())


@pytest.mark.timeout(600)
@pytest.mark.parametrize("check", [check_frozen_master, check_hung_reads, check_hung_writes])
def test_every_command_obeys_its_timeout(
    check: Callable[[str, str], Awaitable[None]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "input").write_text("text")
    token = JoinToken(IdentityKind.AGENT, bytes(20), bytes(16), ("127.0.0.1:1",))
    (tmp_path / "token").write_text(str(token))
    commands = list_commands()
    assert len(commands) > 60
    failures: list[str] = []

    async def check_remaining() -> None:
        while commands:
            name, arguments = commands.pop()
            try:
                await check(name, arguments)
            except (AssertionError, TimeoutError) as error:
                failures.append(f"trimast {name}: {error!r}")

    async def check_all() -> None:
        await asyncio.gather(*(check_remaining() for _ in range(PARALLEL_COMMANDS)))

    asyncio.run(check_all())
    assert not failures, "\n".join(failures)
