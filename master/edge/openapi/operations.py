"""Describes each path of a master, with its methods."""

from collections.abc import Mapping
from typing import Any, Final

from master.edge.openapi.schemas import Schema, choice, integer, reference, table, text
from master.registry.jobs.submitting import JobAction
from trimast.edge.tls.paths import AUTHORITY_PATH, JOIN_PATH, RENEW_PATH
from trimast.model.identity import IdentityKind

OPENAPI_PATH: Final = "/openapi.json"

Operation = Mapping[str, Any]

_ERRORS: Final = {
    400: "The request is invalid.",
    403: "The client may not do this.",
    404: "There is nothing with this name.",
    409: "The state of the cluster does not allow it.",
    429: "Too many failed attempts from this address. `Retry-After` says when to try again.",
    500: "Internal error: nothing was done, and repeating the request does not help.",
    503: "No master leads at the moment, or too much is under way: try again.",
}
_REDIRECT: Final = {
    "description": "This master does not lead. `Location` has the same path at the leader.",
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
    """
    Args:
        content: of the answer with status 200, by content type.
    """
    answers = {str(status): _error(_ERRORS[status]) for status in errors}
    return {
        "operationId": name,
        "summary": summary,
        **({"parameters": list(parameters)} if parameters else {}),
        **({"requestBody": {"required": True, "content": _json(body)}} if body else {}),
        "responses": {"200": {"description": "Done.", "content": content}, **answers},
    }


def _of_leader(
    name: str,
    summary: str,
    answer: Schema,
    *errors: int,
    parameters: tuple[Mapping[str, Any], ...] = (),
    body: Schema | None = None,
) -> Operation:
    """Other masters redirect to the leader."""
    errors = (*errors, 403, 500, 503)
    operation = _operation(name, summary, _json(answer), *errors, parameters=parameters, body=body)
    return {**operation, "responses": {**operation["responses"], "307": _REDIRECT}}


def _json(schema: Schema) -> Mapping[str, Any]:
    return {"application/json": {"schema": schema}}


def _text(content_type: str) -> Mapping[str, Any]:
    return {content_type: {"schema": {"type": "string"}}}


def _error(about: str) -> Mapping[str, Any]:
    return {"description": about, "content": _json(reference("Error"))}


def _query(name: str, schema: Schema, *, required: bool = False) -> Mapping[str, Any]:
    return {"name": name, "in": "query", "required": required, "schema": schema}


def _path(name: str, about: str) -> Mapping[str, Any]:
    return {"name": name, "in": "path", "required": True, "schema": text(about)}


_NAME: Final = _path("name", "Name of the job, or `last` for the newest one.")
_SIGNING: Final = text("A certificate signing request in PEM.")

JOBS: Final[Mapping[str, Mapping[str, Operation]]] = {
    "/jobs": {
        "get": _of_leader(
            "listJobs",
            "List jobs.",
            reference("Jobs"),
            parameters=(_query("completed", text("`1` or `true` includes jobs that have ended.")),),
        ),
        "post": _of_leader(
            "submitJob",
            "Submit a job, or change one. May be repeated: the same job is not run again.",
            reference("Submitted"),
            400,
            409,
            body=reference("JobSpec"),
        ),
    },
    "/jobs/{name}": {
        "get": _of_leader(
            "showJob",
            "Show a job with its instances.",
            reference("JobDetails"),
            404,
            parameters=(
                _NAME,
                _query("wait_ms", text("Answer when the job has ended, or after this time.")),
            ),
        ),
        "put": _of_leader(
            "orderJob",
            "Hold a job, release it, cancel it, retry what has failed, restart or forget it.",
            table({}),
            400,
            404,
            parameters=(
                _NAME,
                _query("order", choice("", [order.value for order in JobAction]), required=True),
                _query("why", text("Shown with the job.")),
            ),
        ),
        "delete": _of_leader(
            "deleteJob",
            "Cancel a job, or forget one that has ended.",
            table({"order": choice("", [JobAction.CANCEL.value, JobAction.FORGET.value])}, "order"),
            400,
            404,
            parameters=(_NAME,),
        ),
    },
    "/jobs/{name}/addresses": {
        "get": _operation(
            "listAddresses",
            "List where the healthy instances of a job are. Every master answers by itself.",
            _json(reference("Addresses")),
            404,
            parameters=(
                _NAME,
                _query("wait", text("Answer once `version` is another one, or after a minute.")),
            ),
        )
    },
    "/jobs/{name}/explain": {
        "get": _of_leader(
            "explainJob",
            "Explain why a job waits.",
            reference("Explanation"),
            404,
            parameters=(_NAME,),
        )
    },
}
_ROLE: Final = _path("name", "Name of the role, such as eng/ml.")
ROLES: Final[Mapping[str, Mapping[str, Operation]]] = {
    "/roles": {
        "get": _of_leader(
            "listRoles",
            "List roles, in the form of the Mesos API.",
            reference("Roles"),
        )
    },
    "/roles/{name}": {
        "put": _of_leader(
            "setRole",
            "Change the share of a role. Absent settings stay as they are.",
            table({}),
            400,
            409,
            parameters=(_ROLE,),
            body=reference("RoleSettings"),
        ),
        "delete": _of_leader(
            "resetRole",
            "Remove all settings of a role.",
            table({}),
            400,
            parameters=(_ROLE,),
        ),
    },
}
MONITORING: Final[Mapping[str, Mapping[str, Operation]]] = {
    "/health": {
        "get": _operation(
            "getHealth", "Answered while the process works.", _json(reference("Health"))
        )
    },
    "/ready": {
        "get": _operation(
            "getReady",
            "Whether this master could replace another one.",
            _json(reference("Ready")),
            503,
        )
    },
    "/metrics": {
        "get": _operation("getMetrics", "Metrics for Prometheus.", _text("text/plain"), 403)
    },
    OPENAPI_PATH: {
        "get": _operation("getDescription", "This description.", _json({"type": "object"}))
    },
}
WEB_PAGE: Final[Mapping[str, Mapping[str, Operation]]] = {
    "/": {"get": _operation("getWebPage", "The web page.", _text("text/html"), 403)},
    "/page/{file}": {
        "get": _operation(
            "getWebPageFile",
            "Scripts and styles of the web page.",
            {**_text("text/javascript"), **_text("text/css"), **_text("text/html")},
            403,
            404,
            parameters=(_path("file", "Its name."),),
        )
    },
    "/watch": {
        "get": {
            "operationId": "watch",
            "summary": "Events of the cluster, as a WebSocket. `trimast events` shows them.",
            "parameters": [
                _query("after", integer("Continue after this index of the log.", 0)),
                _query("last", integer("Begin with so many old events.", 0)),
                _query("most", integer("Leave out older events if more come at a time.", 0)),
                _query(
                    "only", choice("Only the status of this master, and failovers.", ["status"])
                ),
            ],
            "responses": {
                "101": {"description": "Each message is a JSON object with its `kind`."},
                "400": _error(_ERRORS[400]),
                "403": _error(_ERRORS[403]),
                "426": _error("The request is not for a WebSocket."),
                "503": _error("Too many clients watch this master."),
            },
        }
    },
    "/download": {
        "get": _operation(
            "download",
            "A file from the sandbox of a task.",
            {"application/octet-stream": {}},
            400,
            403,
            404,
            503,
            parameters=(
                _query(
                    "agent_id", text("The agent that has run the task.", minLength=1), required=True
                ),
                _query(
                    "framework_id",
                    text("`jobs` for instances of jobs.", minLength=1),
                    required=True,
                ),
                _query("id", text("Of the task.", minLength=1), required=True),
                _query("path", text("Of the file, such as stdout.", minLength=1), required=True),
            ),
        )
    },
}
JOINING: Final[Mapping[str, Mapping[str, Operation]]] = {
    AUTHORITY_PATH: {
        "get": _operation(
            "getAuthority", "Trusted certificate authorities in PEM.", _text("text/plain")
        )
    },
    JOIN_PATH: {
        "post": _of_leader(
            "join",
            "Get a certificate with a token. `trimast join` and `trimast login` use it.",
            reference("Certificate"),
            400,
            409,
            429,
            body=table(
                {
                    "kind": choice("", [kind.value for kind in IdentityKind]),
                    "secret": text("Of the token, in hex."),
                    "name": text("By default the cluster chooses one.", default=""),
                    "addresses": text("Of a master: raft/grpc/http, host:port each.", default=""),
                    "request": _SIGNING,
                },
                "kind",
                "secret",
                "request",
            ),
        )
    },
    RENEW_PATH: {
        "post": _of_leader(
            "renew",
            "Get a new certificate for the same key.",
            reference("Certificate"),
            400,
            409,
            429,
            body=table({"request": _SIGNING}, "request"),
        )
    },
}
PATHS: Final = {**JOBS, **ROLES, **MONITORING, **WEB_PAGE, **JOINING}
