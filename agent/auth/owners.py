"""Finds the user who owns the launch that a request refers to."""

import re
from collections.abc import Iterable
from typing import Final

from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.agent.packs.files import PathLookup
from trimast.agent.packs.reader import Run
from trimast.auth.access_log import record_refused
from trimast.auth.principal import current_principal
from trimast.model.access import Verb
from trimast.model.agent_link import RunTask
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.net.server.http_guard import Owner
from trimast.net.server.http_server import json_error

ORDERED_MAX: Final = 20_000
UNKNOWN: Final = ""
_FENCE: Final = re.compile(r"[0-9]{1,19}", re.ASCII)


class OrderedLaunches:
    """The owners of the most recently ordered launches, which may not have a sandbox yet."""

    def __init__(self) -> None:
        self._owners: dict[tuple[TaskKey, int], str] = {}

    def record(self, runs: Iterable[RunTask]) -> None:
        for run in runs:
            if run.owner:
                self._owners[_launch_of(run.key, run.fence)] = run.owner
        while len(self._owners) > ORDERED_MAX:
            del self._owners[next(iter(self._owners))]

    def owner_of(self, key: TaskKey, fence: int) -> str:
        """Return the owner of a launched task or executor, or "" if it is unknown."""
        return self._owners.get(_launch_of(key, fence), UNKNOWN)


def _launch_of(key: TaskKey, fence: int) -> tuple[TaskKey, int]:
    """Return what determines an owner. One command may start the jobs of several users.

    The tasks of a framework share their owner with their executors, which have other ids.
    """
    if key.framework_id == JOBS:
        return key, fence
    return TaskKey(key.framework_id, TaskId("")), fence


class RequestOwners:
    def __init__(self, paths: PathLookup) -> None:
        self._reader = paths.reader
        self._paths = paths

    def owner_of_request(self, request: web.Request) -> Owner | None:
        """Return the owner of the launch that the request's handler will find.

        Return None if the request refers to no launch or to several. In the latter case, the
        handler omits the launches that the user may not read.
        """
        names = request.match_info
        if "volume" in names:  # Its handler finds only the volumes of this owner.
            return Owner(request.query.get("owner", ""))
        if "task_id" in names:
            if request.path.startswith("/sandbox/") and "file" not in names:
                return None
        elif "name" in names or "/files/" not in request.path:
            return None
        # Look only once. Another thread may be creating the sandbox.
        run = self._find_run(request)
        if run is None:
            return Owner(UNKNOWN, is_missing=_names_task(request))
        return Owner(self._reader.owner_of(run))

    @web.middleware
    async def protect_former_owner(
        self, request: web.Request, handler: Handler
    ) -> web.StreamResponse:
        """Refuse commands in a task from before a handover, whose uid reaches other work too."""
        if not request.path.startswith(("/exec/", "/attach/", "/stdin/")):
            return await handler(request)
        run = self._find_run(request)
        if run is None or run.sandbox is None:
            return await handler(request)
        started_for = run.sandbox.owner
        if current_principal().validate_permission(Verb.EXEC, started_for) is None:
            return await handler(request)
        error = (
            f"this task is from before the handover, and still runs as {started_for}; wait for its"
            " replacement, or replace it with `trimast job restart`"
        )
        record_refused(f"{request.method} {request.path}", error)
        return json_error(403, error)

    def _find_run(self, request: web.Request) -> Run | None:
        names = request.match_info
        if "task_id" not in names:
            resolved = self._paths.find(request.query.get("path", ""), _parse_fence(request))
            if resolved is None:
                return None
            return resolved.run
        key = TaskKey(FrameworkId(names["framework_id"]), TaskId(names["task_id"]))
        if request.path.startswith("/sandbox/"):
            return self._reader.find_launch(key, _parse_fence(request))
        # Only output can be requested for an earlier launch. Commands run in the newest sandbox.
        sandboxes = self._reader.sandboxes
        path = sandboxes.find(key)
        record = None if path is None else sandboxes.find_record(path)
        return None if record is None else Run(key, 0, 0, record.fence, record)


def _names_task(request: web.Request) -> bool:
    """Return False for paths such as /etc/passwd, which a well-behaved client never sends."""
    path = request.query.get("path", "")
    return "task_id" in request.match_info or path.startswith("/frameworks/")


def _parse_fence(request: web.Request) -> int | None:
    """Return the requested fence, or None for the newest launch. Handlers reject non-numbers."""
    text = request.query.get("fence", "")
    if not _FENCE.fullmatch(text):
        return None
    return int(text) or None
