"""Over TLS, another agent gets exactly the results that the leader allows it to read."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tests.harness.agent.job_tasks import KEY
from tests.harness.agent.one_agent import AGENT
from tests.harness.agent.packs import create_reader, download_input
from tests.harness.certificates import NOW, Known, digest_of, identity_of, issued
from trimast.agent.auth.guard import AGENT_ROUTES
from trimast.agent.packs.output_routes import OutputRoutes
from trimast.agent.packs.sealer import Sealer
from trimast.agent.packs.transfer import TransferRoutes
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server.peer_routes import PeerRoute
from trimast.auth.identification import Identifier
from trimast.model.identity import IdentityKind
from trimast.model.jobs.results import InputRead, InputSource, JobInput
from trimast.net.server.http_guard import HttpAccess
from trimast.net.server.http_server import HttpServer, new_application


async def download(
    directory: Path,
    *,
    owner: str | None = "ann",
    has_leader: bool = True,
    kind: IdentityKind = IdentityKind.AGENT,
    expected_source: str = "source",
) -> None:
    """Download a result of ann. The leader allows the read for this owner, or not at all."""

    async def authorize(read: InputRead) -> str | None:
        assert read == InputRead("reader", digest_of(issued(kind, "reader")), "j", 5)
        if not has_leader:
            raise ConnectionError("no leader")
        return owner

    known = Known()
    identifier = Identifier("blue", known, lambda: NOW)
    sandboxes = Sandboxes(directory / "sandboxes", owner_of=lambda *_: "ann")
    (sandboxes.create(AGENT, KEY, 7) / "a").write_text("marker")
    app = new_application()
    app.on_startup.append(AGENT_ROUTES.check)
    app.middlewares.append(HttpAccess(identifier, AGENT_ROUTES).middleware)
    packs = create_reader(sandboxes)
    transfers = TransferRoutes(packs, Sealer(packs.store, packs.rotation))
    PeerRoute(identifier, authorize, OutputRoutes(packs), transfers).mount(app)
    tls = identity_of(directory, known, IdentityKind.AGENT, "source", None).server_context()
    reader = identity_of(directory, known, kind, "reader", None)
    key = digest_of(issued(IdentityKind.AGENT, expected_source)).hex()
    server = HttpServer(app, host="127.0.0.1", port=0, tls=tls)
    await server.start()
    wanted = JobInput("j", index=5, sources=(InputSource("source", 0, (0,), server.address, key),))
    try:
        await asyncio.to_thread(download_input, wanted, directory, reader)
    finally:
        await server.stop()


def test_an_allowed_agent_gets_the_results(tmp_path: Path) -> None:
    asyncio.run(download(tmp_path))
    assert (tmp_path / "inputs/j/0/a").read_text() == "marker"


@pytest.mark.parametrize(
    ("case", "error_type", "message"),
    [
        ({"owner": None}, FetchFailed, "has no task"),
        ({"kind": IdentityKind.USER}, FetchFailed, "has no task"),
        ({"owner": "bob"}, FetchFailed, "another user"),
        ({"has_leader": False}, Unavailable, "no leader"),
        ({"expected_source": "other"}, Unavailable, "another machine"),
    ],
)
def test_any_other_read_fails_or_waits(
    tmp_path: Path, case: dict[str, Any], error_type: type[FetchFailed], message: str
) -> None:
    with pytest.raises(FetchFailed, match=message) as raised:
        asyncio.run(download(tmp_path, **case))
    assert raised.type is error_type
    assert not (tmp_path / "inputs/j/0").exists()
