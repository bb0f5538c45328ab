"""Lets another agent read the results and checkpoints that it needs, and nothing else."""

import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from aiohttp import web

from trimast.agent.packs.file_routes import BadQuery
from trimast.agent.packs.output_routes import OutputRoutes, query_number
from trimast.agent.packs.transfer import TransferRoutes, parse_checkpoint_id
from trimast.auth.access_log import record_read, record_refused
from trimast.auth.principal import RulesMissing, Unidentified, acting_for, working_for
from trimast.model.identity import IdentityKind
from trimast.model.jobs.results import InputRead
from trimast.net.server.http_guard import certificate_of
from trimast.net.server.http_server import json_error
from trimast.output.protocol import PEER_CHECKPOINT_PATH, PEER_FILES_PATH, PEER_RECORDS_PATH

if TYPE_CHECKING:  # See `guard.py`.
    from trimast.auth.identification import Identifier

PERMIT_S: Final = 10.0
"""How long a permission of the leader is reused, since all tasks of a job array read the same."""

AuthorizeInput = Callable[[InputRead], Awaitable[str | None]]
"""See `MasterLink.authorize_input`."""
_Send = Callable[[web.Request, str | None], Awaitable[web.StreamResponse]]
"""Serves a request that may read the files of this owner."""


class PeerRoute:
    """The route for other agents. They have no permissions, so it checks its callers itself.

    Args:
        identifier: None in a cluster without certificates, and so without owners.
    """

    def __init__(
        self,
        identifier: Identifier | None,
        authorize: AuthorizeInput,
        outputs: OutputRoutes,
        transfers: TransferRoutes,
    ) -> None:
        self._transfers = transfers
        self._identifier = identifier
        self._authorize = authorize
        self._outputs = outputs
        self._permits: dict[InputRead, str] = {}
        self._permits_expire_s = 0.0

    def mount(self, app: web.Application) -> None:
        for path, send in (
            (PEER_FILES_PATH, self._outputs.send_results),
            (PEER_RECORDS_PATH, self._transfers.send_records),
            (PEER_CHECKPOINT_PATH, self._transfers.send_checkpoint),
        ):
            is_checkpoint = path == PEER_CHECKPOINT_PATH
            app.router.add_get(path, partial(self._read, send=send, is_checkpoint=is_checkpoint))

    async def _read(
        self, request: web.Request, *, send: _Send, is_checkpoint: bool
    ) -> web.StreamResponse:
        if self._identifier is None:
            return await send(request, None)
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
            return await send(request, owner)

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
