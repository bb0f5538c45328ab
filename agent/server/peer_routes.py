"""Lets another agent read the results and checkpoints that it needs, and nothing else."""

import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from aiohttp import web

from trimast.agent.checkpoints.route import parse_checkpoint_id, send_checkpoint
from trimast.agent.checkpoints.storage import CheckpointStorage
from trimast.agent.sandbox.file_routes import BadQuery
from trimast.agent.sandbox.output_routes import OutputRoutes, query_number
from trimast.auth.access_log import record_read, record_refused
from trimast.auth.principal import RulesMissing, Unidentified, acting_for, working_for
from trimast.model.identity import IdentityKind
from trimast.model.jobs.results import InputRead
from trimast.net.server.http_guard import certificate_of
from trimast.net.server.http_server import json_error
from trimast.output.protocol import PEER_CHECKPOINT_PATH, PEER_FILES_PATH

if TYPE_CHECKING:  # See `guard.py`.
    from trimast.auth.identification import Identifier

PERMIT_S: Final = 10.0
"""How long a permission of the leader is reused, since all tasks of a job array read the same."""

AuthorizeInput = Callable[[InputRead], Awaitable[str | None]]
"""See `MasterLink.authorize_input`."""


class PeerRoute:
    """The route for other agents. They have no permissions, so it checks its callers itself."""

    def __init__(
        self,
        identifier: Identifier,
        authorize: AuthorizeInput,
        outputs: OutputRoutes,
        checkpoints: CheckpointStorage,
    ) -> None:
        self._checkpoints = checkpoints
        self._identifier = identifier
        self._authorize = authorize
        self._outputs = outputs
        self._permits: dict[InputRead, str] = {}
        self._permits_expire_s = 0.0

    def mount(self, app: web.Application) -> None:
        app.router.add_get(PEER_FILES_PATH, self._read)
        app.router.add_get(PEER_CHECKPOINT_PATH, partial(self._read, is_checkpoint=True))

    async def _read(
        self, request: web.Request, *, is_checkpoint: bool = False
    ) -> web.StreamResponse:
        certificate = certificate_of(request)
        if certificate is None:
            return json_error(401, "this route needs the certificate of an agent")
        parsed = self._identifier.parse(certificate)
        try:
            principal = self._identifier.authenticate(parsed)
            index = query_number(request, "since") or 0
            number = parse_checkpoint_id(request).number if is_checkpoint else None
        except RulesMissing as reason:
            return json_error(503, str(reason))
        except Unidentified as reason:
            return json_error(401, str(reason))
        except BadQuery as error:
            return json_error(400, str(error))
        read = InputRead(principal.name, parsed.key, request.match_info["name"], index, number)
        owner = None
        if principal.kind is IdentityKind.AGENT:
            try:
                owner = await self._find_permit(read)
            except ConnectionError as error:
                return json_error(503, str(error))
        what = f"the results of job {read.job}"
        if is_checkpoint:
            what = f"a checkpoint of {read.job}.{number}"
        with acting_for(principal):
            if owner is None:
                refusal = f"{principal.by} has no task that takes this job as input"
                record_refused(f"read {what}", refusal)
                return json_error(403, refusal)
            record_read(what, owner)
        with working_for(owner):
            if is_checkpoint:
                return await send_checkpoint(self._checkpoints, request)
            return await self._outputs.send_results(request, index, owner)

    async def _find_permit(self, read: InputRead) -> str | None:
        """Return the owner of the job if the read is allowed. Raises ConnectionError."""
        if time.monotonic() >= self._permits_expire_s:
            self._permits.clear()
            self._permits_expire_s = time.monotonic() + PERMIT_S
        if read in self._permits:
            return self._permits[read]
        owner = await self._authorize(read)
        if owner is not None:
            self._permits[read] = owner
        return owner
