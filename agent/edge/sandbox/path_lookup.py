"""Resolves the paths of the files API to a sandbox and a path in it.

Ids in a path are looked up among the known sandboxes, and never become a part of a file name. So a
forged path leads nowhere.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.container_names import fence_of
from agent.edge.sandbox.owner_file import validate_read_access
from agent.edge.sandbox.sandboxes import Sandboxes
from trimast.model.ids import AgentId, FrameworkId, TaskId, TaskKey

PATH_CHARS_MAX: Final = 8192


@dataclass(frozen=True, slots=True)
class SandboxPath:
    """A path that was resolved to a sandbox.

    Attributes:
        sandbox: The sandbox's directory on this machine.
        below: The path within the sandbox; "" for the sandbox itself.
    """

    sandbox: Path
    below: str


class PathLookup:
    """The resolver of the paths in requests.

    Args:
        work_dir: The agent's work directory, as it appears in the paths that clients receive.
    """

    def __init__(self, sandboxes: Sandboxes, work_dir: Path) -> None:
        self._sandboxes = sandboxes
        self._work_dir_parts = [part for part in str(work_dir).split("/") if part]

    def find(self, path: str, fence: int | None = None) -> SandboxPath | None:
        """Resolve a path, or return None if it is in no known sandbox.

        Args:
            fence: The launch that `latest` in the path refers to; None for the newest one.
            path: `WORK_DIR/slaves/A/frameworks/F/executors/E/runs/C/…`, where C is a fence, a
                container's id or `latest`; or `/frameworks/F/executors/E/runs/latest/…` as in
                Mesos, where `runs` is optional.
        """
        if len(path) > PATH_CHARS_MAX or "\0" in path:
            return None
        parts = [part for part in path.split("/") if part not in {"", "."}]
        depth = len(self._work_dir_parts)
        if parts[:depth] == self._work_dir_parts:
            return self._resolve_run(parts[depth:], fence)
        match parts:
            case ["frameworks", framework_id, "executors", executor_id, "runs", "latest", *rest]:
                return self._latest(_key(framework_id, executor_id), fence, rest)
            case ["frameworks", framework_id, "executors", executor_id, "latest", *rest]:
                return self._latest(_key(framework_id, executor_id), fence, rest)
            case _:
                return None

    def places(self) -> dict[str, str]:
        """Return the sandboxes that the current user may read, keyed by their request paths."""
        found: dict[str, str] = {}
        for key, path in self._sandboxes.all_launches():
            if validate_read_access(path) is None:
                found[str(path)] = str(path)
                name = f"/frameworks/{key.framework_id}/executors/{key.task_id}/runs/latest"
                found[name] = str(path)  # Launches are in order, so the newest one wins.
        return found

    def _resolve_run(self, parts: list[str], chosen: int | None) -> SandboxPath | None:
        if len(parts) < 8 or parts[0:7:2] != ["slaves", "frameworks", "executors", "runs"]:
            return None
        agent_id, framework_id, executor_id, run = parts[1:8:2]
        rest, key = parts[8:], _key(framework_id, executor_id)
        if run == "latest":
            return self._latest(key, chosen, rest)
        fence = fence_of(run, key)
        if fence is None:
            return None
        sandbox = self._sandboxes.find_run(AgentId(agent_id), key, fence)
        return None if sandbox is None else SandboxPath(sandbox, "/".join(rest))

    def _latest(self, key: TaskKey, fence: int | None, rest: list[str]) -> SandboxPath | None:
        sandbox = self._sandboxes.find(key, fence)
        return None if sandbox is None else SandboxPath(sandbox, "/".join(rest))


def _key(framework_id: str, executor_id: str) -> TaskKey:
    return TaskKey(FrameworkId(framework_id), TaskId(executor_id))
