"""Serves the liveness probe `GET /health` and the readiness probe `GET /ready`."""

from collections.abc import Callable
from typing import Final

from aiohttp import web

from master.server.leader_check import LeaderCheck
from master.server.registry_log import RegistryLog
from replication.replicated_log import LogStatus
from trimast.mesos.facts import MASTER
from trimast.mesos.legacy_routes import add_endpoint
from trimast.net.http_server import json_error

ENTRIES_BEHIND_MAX: Final = 1_000


def add_health_routes(
    app: web.Application,
    leader_check: LeaderCheck,
    registry_log: RegistryLog,
    validate_files: Callable[[], str | None],
) -> None:
    """Add the `/health` and `/ready` routes.

    `/health` returns 200 as long as the process serves requests, on followers too.

    `/ready` returns 503 until this master votes and has all state, including the files of jobs.
    A rolling update that did not wait for it would stop the second of three masters while the first
    is still catching up.
    """

    async def health(_request: web.Request) -> web.Response:
        status = leader_check.replicated_log.status()
        membership = leader_check.replicated_log.membership()
        return web.json_response(
            {
                "id": leader_check.directory.own_id,
                "leading": leader_check.leadership.leader is not None,
                "leader": status.leader_id,
                "term": status.term,
                "epoch": registry_log.state.epoch,
                "commit_index": status.commit_index,
                "applied_index": status.applied_index,
                "last_index": status.last_index,
                "configuration": membership.configuration.number,
                "votes": membership.is_voter,
            }
        )

    async def ready(_request: web.Request) -> web.Response:
        replicated_log = leader_check.replicated_log
        status = replicated_log.status()
        error = validate_ready(status, is_voter=replicated_log.membership().is_voter)
        error = error or validate_files()
        if error is not None:
            return json_error(503, error)
        return web.json_response({"id": status.replica_id, "leader": status.leader_id})

    add_endpoint(app, MASTER, "/health", health)
    app.router.add_get("/ready", ready)


def validate_ready(status: LogStatus, *, is_voter: bool) -> str | None:
    if not is_voter:
        return "this master is not a voter yet"
    if status.leader_id is None:
        return "this master knows no leader"
    if not status.leader_commit_index:
        return "the leader has not sent its position in the log yet"
    behind = status.leader_commit_index - status.applied_index
    if behind > ENTRIES_BEHIND_MAX:
        return f"this master is {behind} log entries behind"
    return None
