"""Describes each route of a master, and serves the result as `/openapi.json`."""

from collections.abc import Iterable, Mapping, Sequence
from functools import cache, partial
from typing import Any, Final

from aiohttp import web

from master.api.openapi.job_description import JOB_SCHEMAS
from master.api.openapi.responses import SCHEMAS
from master.api.openapi.routes import ApiDescription
from master.api.openapi.schemas import (
    Schema,
    choice,
    closed_object,
    integer,
    reference,
    response_object,
    string,
)
from master.api.router import Route
from trimast.auth.paths import AUTHORITY_PATH, JOIN_PATH, RENEW_PATH
from trimast.model.drill import DRILL_PATH, FREEZE_MAX_S, FREEZE_MIN_S
from trimast.model.identity import IdentityKind
from trimast.model.status import RECENT_LOG_PATH
from trimast.model.version import VERSION

OPENAPI_PATH: Final = "/openapi.json"

Operation = Mapping[str, Any]

_ERRORS: Final = {
    400: "The request is invalid.",
    403: "The user lacks the required permission.",
    404: "No object has this name.",
    409: "The request conflicts with the state of the cluster.",
    429: "Too many failed attempts from this address. `Retry-After` says when to try again.",
    500: "Internal error. Nothing was changed, and a retry will not help.",
    503: "There is no leader, or the masters are overloaded. Try again.",
}
_REDIRECT: Final = {
    "description": "This master is not the leader. `Location` has the same path on the leader.",
    "headers": {"Location": {"schema": {"type": "string", "format": "uri"}}},
}


def _operation(
    name: str,
    summary: str,
    content: Mapping[str, Any],
    *errors: int,
    parameters: tuple[Mapping[str, Any], ...] = (),
    body: Schema | None = None,
) -> Operation:
    """Return an OpenAPI operation.

    Args:
        content: The body of the 200 response, by content type.
    """
    responses = {str(status): _error(_ERRORS[status]) for status in errors}
    return {
        "operationId": name,
        "summary": summary,
        **({"parameters": list(parameters)} if parameters else {}),
        **({"requestBody": {"required": True, "content": _json(body)}} if body else {}),
        "responses": {"200": {"description": "Success.", "content": content}, **responses},
    }


def _leader_operation(
    name: str,
    summary: str,
    result: Schema,
    *errors: int,
    parameters: tuple[Mapping[str, Any], ...] = (),
    body: Schema | None = None,
) -> Operation:
    """Return an operation that only the leader serves, and that followers redirect."""
    errors = (*errors, 403, 500, 503)
    operation = _operation(name, summary, _json(result), *errors, parameters=parameters, body=body)
    return {**operation, "responses": {**operation["responses"], "307": _REDIRECT}}


def _json(schema: Schema) -> Mapping[str, Any]:
    return {"application/json": {"schema": schema}}


def _text(content_type: str) -> Mapping[str, Any]:
    return {content_type: {"schema": {"type": "string"}}}


def _error(description: str) -> Mapping[str, Any]:
    return {"description": description, "content": _json(reference("Error"))}


def _query(name: str, schema: Schema, *, required: bool = False) -> Mapping[str, Any]:
    return {"name": name, "in": "query", "required": required, "schema": schema}


def _path(name: str, description: str) -> Mapping[str, Any]:
    return {"name": name, "in": "path", "required": True, "schema": string(description)}


_NAME: Final = _path("name", "Name of the job.")
_SIGNING: Final = string("A certificate signing request in PEM format.")

JOBS: Final[Mapping[str, Mapping[str, Operation]]] = {
    "/v1/jobs/{name}/addresses": {
        "get": _operation(
            "listAddresses",
            "List the addresses of a job's healthy instances. Every master serves this locally.",
            _json(reference("Addresses")),
            404,
            parameters=(
                _NAME,
                _query(
                    "wait", string("Wait at most a minute for `version` to differ from this value.")
                ),
            ),
        )
    },
}
ROLES: Final[Mapping[str, Mapping[str, Operation]]] = {
    "/roles": {
        "get": _leader_operation(
            "listRoles",
            "List roles in the format of the Mesos API.",
            reference("Roles"),
        )
    },
}
MONITORING: Final[Mapping[str, Mapping[str, Operation]]] = {
    "/health": {
        "get": _operation(
            "getHealth",
            "Liveness probe. Succeeds as long as the process serves requests.",
            _json(reference("Health")),
        )
    },
    "/ready": {
        "get": _operation(
            "getReady",
            "Readiness probe. Succeeds once this master is a voter and has all state.",
            _json(reference("Ready")),
            503,
        )
    },
    "/metrics": {
        "get": _operation("getMetrics", "Metrics for Prometheus.", _text("text/plain"), 403)
    },
    RECENT_LOG_PATH: {
        "get": _operation(
            "getRecentLog", "The last 2,000 log messages of this master.", _text("text/plain"), 403
        )
    },
    OPENAPI_PATH: {
        "get": _operation("getDescription", "This OpenAPI document.", _json({"type": "object"}))
    },
}
_DRILL_PARAMETERS: Final = (
    _query(
        "freeze_s",
        integer(f"Freeze for at least {FREEZE_MIN_S} seconds; 0 kills instead.", 0, FREEZE_MAX_S),
    ),
    _query("canary", string("A job. Drills that name another are refused while it runs.")),
)
_DRILL_STATE: Final = response_object(
    cluster=string("Name of the cluster."),
    leader=string("Id of the leader."),
    epoch=integer("Epoch of the leader.", 0),
    obstacle=string("Why this leader cannot be drilled, or empty."),
    quorum_risk=string("Why the other masters could lose their quorum, or empty."),
    failover_epoch=integer("Epoch that began with the latest failover; 0 if none is known.", 0),
    elected_ms=integer("Time from the old leader's last message to the election.", 0),
    committed_ms=integer("Time from the old leader's last message to the first commit.", 0),
)
DRILLS: Final[Mapping[str, Mapping[str, Operation]]] = {
    DRILL_PATH: {
        "get": _leader_operation(
            "checkDrill",
            "Report whether a drill is safe now, and the times of the latest failover.",
            _DRILL_STATE,
            400,
            parameters=_DRILL_PARAMETERS,
        ),
        "post": _leader_operation(
            "beginDrill",
            "Kill or freeze the leader right after the response, unless that is unsafe.",
            _DRILL_STATE,
            400,
            409,
            parameters=(
                *_DRILL_PARAMETERS,
                _query("confirm", string("Name of the cluster."), required=True),
            ),
        ),
    }
}
WEB_UI: Final[Mapping[str, Mapping[str, Operation]]] = {
    "/": {"get": _operation("getWebPage", "The web UI.", _text("text/html"), 403)},
    "/page/{file}": {
        "get": _operation(
            "getWebPageFile",
            "Scripts and styles of the web UI.",
            {**_text("text/javascript"), **_text("text/css"), **_text("text/html")},
            403,
            404,
            parameters=(_path("file", "Name of the file."),),
        )
    },
    "/watch": {
        "get": {
            "operationId": "watch",
            "summary": "Stream cluster events over a WebSocket, as `trimast events` does.",
            "parameters": [
                _query("after", integer("Resume after this log index.", 0)),
                _query("last", integer("Start with this many past events.", 0)),
                _query(
                    "most",
                    integer("Maximum number of events per message. Older events are skipped.", 0),
                ),
                _query(
                    "only",
                    choice("Send only the status of this master, and failovers.", ["status"]),
                ),
            ],
            "responses": {
                "101": {"description": "Each message is a JSON object with its `kind`."},
                "400": _error(_ERRORS[400]),
                "403": _error(_ERRORS[403]),
                "426": _error("The request is not a WebSocket upgrade."),
                "503": _error("This master has too many watchers."),
            },
        }
    },
    "/download": {
        "get": _operation(
            "download",
            "Download a file from a task's sandbox.",
            {"application/octet-stream": {}},
            400,
            403,
            404,
            503,
            parameters=(
                _query(
                    "agent_id",
                    string("Id of the agent that ran the task.", minLength=1),
                    required=True,
                ),
                _query(
                    "framework_id",
                    string("Id of the framework, or `jobs` for a job instance.", minLength=1),
                    required=True,
                ),
                _query("id", string("Id of the task.", minLength=1), required=True),
                _query(
                    "path",
                    string("Path of the file in the sandbox, such as stdout.", minLength=1),
                    required=True,
                ),
            ),
        )
    },
}
JOINING: Final[Mapping[str, Mapping[str, Operation]]] = {
    AUTHORITY_PATH: {
        "get": _operation(
            "getAuthority", "Trusted certificate authorities in PEM format.", _text("text/plain")
        )
    },
    JOIN_PATH: {
        "post": _leader_operation(
            "join",
            "Exchange a token for a certificate, as `trimast join` and `trimast login` do.",
            reference("Certificate"),
            400,
            409,
            429,
            body=closed_object(
                {
                    "kind": choice("", [kind.value for kind in IdentityKind]),
                    "secret": string("The token's secret in hexadecimal."),
                    "name": string(
                        "Name of the identity. By default, the cluster chooses it.", default=""
                    ),
                    "addresses": string(
                        "A master's addresses as raft/grpc/http, each host:port.", default=""
                    ),
                    "request": _SIGNING,
                },
                "kind",
                "secret",
                "request",
            ),
        )
    },
    RENEW_PATH: {
        "post": _leader_operation(
            "renew",
            "Get a new certificate for the same key.",
            reference("Certificate"),
            400,
            409,
            429,
            body=closed_object({"request": _SIGNING}, "request"),
        )
    },
}
PATHS: Final = {**JOBS, **ROLES, **DRILLS, **MONITORING, **WEB_UI, **JOINING}


ABOUT = """Jobs, monitoring and certificates. docs/jobs.md explains jobs.

Masters also serve the Mesos API, which is not described here: see docs/mesos-compatibility.md."""


def description(routes: Iterable[Route] = ()) -> Mapping[str, Any]:
    derived = ApiDescription(routes)
    return {
        "openapi": "3.1.0",
        "info": {"title": "Trimast", "version": VERSION, "description": ABOUT},
        "paths": {**PATHS, **derived.paths},
        "components": {"schemas": {**SCHEMAS, **derived.schemas, **JOB_SCHEMAS}},
    }


def add_openapi_route(app: web.Application, routes: Sequence[Route]) -> None:
    document = cache(partial(description, routes))  # Few clients need it.

    async def show(_request: web.Request) -> web.Response:
        return web.json_response(document())

    app.router.add_get(OPENAPI_PATH, show)
