"""Runs the hooks of pools. docs/reference/pools.md has the contract."""

import asyncio
import math
import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib.resources import files
from pathlib import Path
from typing import Final

import structlog
from prometheus_client import CollectorRegistry, Counter

from trimast.master.leader.effects import RunHook
from trimast.master.leader.events import HookFinished, LeaderEvent
from trimast.master.registry.state import RegistryState
from trimast.master.server.peers import PeerDirectory
from trimast.model.attributes import format_attributes
from trimast.model.identity import IdentityKind
from trimast.model.join_token import JoinToken
from trimast.model.strings import printable
from trimast.model.units import duration_text
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.cpu_priority import reset_priority
from trimast.process.system_calls import memfd_create, spawn_session

log = structlog.get_logger()

BUILT_IN_HOOKS: Final = ("local", "slurm")
POLL_S: Final = 0.05
OUTPUT_BYTES: Final = 4_096
ERROR_CHARS: Final = 200
_OWN_VARIABLES: Final = ("TRIMAST_", "NOTIFY_SOCKET", "WATCHDOG_", "INVOCATION_ID")
"""The prefixes of variables that are meant for the master, and would mislead an agent."""


class HookRunner:
    """Runs hooks for the leader, and reports their results as events."""

    def __init__(
        self,
        registry: RegistryState,
        directory: PeerDirectory,
        submit: Callable[[LeaderEvent], None],
        prometheus: CollectorRegistry,
        local_dir: Path | None,
    ) -> None:
        self._defaults: dict[str, str] = {}
        if local_dir is not None:
            self._defaults["POOL_DIR"] = str(local_dir / "pools")
        self._registry = registry
        self._directory = directory
        self._submit = submit
        self._tasks = BackgroundTasks()
        self._calls = Counter(
            "trimast_master_pool_hook_calls_total",
            "Calls of the hooks of pools. For the cause of failures, see trimast pool list.",
            ["pool", "action", "result"],
            registry=prometheus,
        )

    def start(self, call: RunHook) -> None:
        self._tasks.start(self._run(call))

    def stop_all(self) -> None:
        """Kill the running hooks, because the next leader calls them again."""
        self._tasks.cancel()

    async def _run(self, call: RunHook) -> None:
        machine = call.machine
        pool = call.pool
        masters = self._directory.masters.values()
        inherited = {
            name: value for name, value in os.environ.items() if not name.startswith(_OWN_VARIABLES)
        }
        environment = inherited | self._defaults | dict(pool.env)
        environment |= {
            "TRIMAST_MASTERS": ",".join(master.grpc for master in masters),
            "TRIMAST_RESOURCES": str(machine.shape.resources),
            "TRIMAST_ATTRIBUTES": format_attributes(machine.shape.attributes),
            "POOL_NAME": pool.name,
            "POOL_PYTHON": sys.executable,
            "POOL_CPUS": str(math.ceil(machine.shape.resources.scalar_milli("cpus") / 1000)),
            "POOL_MEM_MIB": str(math.ceil(machine.shape.resources.scalar_milli("mem") / 1000)),
            "POOL_GPUS": str(math.ceil(machine.shape.resources.scalar_milli("gpus") / 1000)),
        }
        program = [pool.hook]
        if pool.hook in BUILT_IN_HOOKS:
            program = ["/bin/sh", str(files("trimast.hooks") / f"{pool.hook}.sh")]
        log.info("hook_started", action=call.action, machine=machine.id, reason=machine.reason)
        command = [*program, call.action, machine.id]
        error = await run_hook(command, environment, self._make_token(call), pool.hook_timeout_ms)
        result = "failed" if error else "succeeded"
        self._calls.labels(pool.name, call.action, result).inc()
        if error:
            error = f"hook {call.action} {error}"
            log.warning("hook_failed", machine=machine.id, error=error)
        self._submit(HookFinished(machine, error))

    def _make_token(self, call: RunHook) -> str:
        authorities = self._registry.access.authorities
        if not (call.secret and authorities):
            return ""
        from trimast.auth.bootstrap import authority_digest  # See `master/auth/guard.py`.

        addresses = tuple(master.http for master in self._directory.masters.values())
        digest = authority_digest(authorities[0].certificate_pem)
        return str(JoinToken(IdentityKind.AGENT, digest, call.secret, addresses))


async def run_hook(
    command: list[str], environment: dict[str, str], token: str, timeout_ms: int
) -> str:
    """Run a hook with the token on its stdin. Return why it failed, or "" if it succeeded."""
    opened: list[int] = []
    try:
        # Unlike pipes, files in memory let no background process of the hook block anything.
        opened.extend(memfd_create(name) for name in ("hook-input", "hook-output"))
        source, output = opened
        if token:
            os.pwrite(source, f"{token}\n".encode(), 0)
        pid = spawn_session(
            command[0],
            command,
            environment,
            files=(source, output, output),
            default_signals=(signal.SIGPIPE, signal.SIGXFSZ),
        )
        reset_priority(pid)  # A hook may start an agent, whose tasks would inherit it.
        code = await _wait(pid, timeout_ms)
        tail = os.pread(output, OUTPUT_BYTES, max(0, os.fstat(output).st_size - OUTPUT_BYTES))
    except OSError as error:
        return f"could not be started: {error}"
    finally:
        for descriptor in opened:
            os.close(descriptor)
    if code == 0:
        return ""
    text = tail.decode(errors="replace").strip()
    if token:
        text = text.replace(token.partition("@")[0].rpartition("-")[2], "REDACTED")
    line = printable(text.rpartition("\n")[2])[:ERROR_CHARS]
    if code is None:
        ending = f"timed out after {duration_text(timeout_ms)}"
    elif code > 0:
        ending = f"exited with {code}"
    else:
        ending = f"was killed by signal {-code}"
    if not line:
        return ending
    return f"{ending}: {line}"


async def _wait(pid: int, timeout_ms: int) -> int | None:
    """Return the exit code. Kill the process group after the timeout, or when cancelled."""
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            while not (found := os.waitpid(pid, os.WNOHANG))[0]:  # noqa: ASYNC110, ASYNC222
                await asyncio.sleep(POLL_S)
    except (TimeoutError, asyncio.CancelledError) as error:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)
        _reap(pid)
        if isinstance(error, TimeoutError):
            return None
        raise
    return os.waitstatus_to_exitcode(found[1])


def _reap(pid: int) -> None:
    if not os.waitpid(pid, os.WNOHANG)[0]:
        asyncio.get_running_loop().call_later(1, _reap, pid)
