"""A local port leads to the instances of a service that can currently respond."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from tests.harness.clients.fake_jobs import a_job, an_instance, details
from trimast.cli.errors import Failed
from trimast.cli.job import forward as subject
from trimast.cli.job.forward import LOOPBACK, ServicePort
from trimast.net.errors import NoLeader


@asynccontextmanager
async def instance(name: str) -> AsyncIterator[str]:
    """Yield the address of a server that responds with its name once the client has sent EOF."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(name.encode() + b" " + await reader.read())
        writer.close()

    server = await asyncio.start_server(respond, LOOPBACK, 0)
    yield f"{LOOPBACK}:{server.sockets[0].getsockname()[1]}"
    server.close()


Story = Callable[[Any, Callable[[], Awaitable[str]], Any], Awaitable[None]]


def told(story: Story, capsys: pytest.CaptureFixture[str]) -> None:
    """Run a story.

    The story gets what the masters know of the service, a function that sends `hello` to the port,
    and the client, which raises its `fault` instead of returning a response.
    """

    async def tell() -> None:
        shown = details(a_job())

        def show(_name: str) -> Any:
            if client.fault is not None:
                raise client.fault
            return shown

        client: Any = SimpleNamespace(show=show, fault=None)
        serving = asyncio.create_task(ServicePort(client, "web").serve(0))
        said = ""
        while "web is at " not in said:
            await asyncio.sleep(0)
            said += capsys.readouterr().err
        port = int(said.partition(f"{LOOPBACK}:")[2].partition(";")[0])

        async def ask() -> str:
            reader, writer = await asyncio.open_connection(LOOPBACK, port)
            writer.write(b"hello")
            writer.write_eof()
            try:
                return (await reader.read()).decode()
            except ConnectionError:  # Nobody has read the `hello`.
                return ""
            finally:
                writer.close()

        await story(shown, ask, client)
        serving.cancel()

    asyncio.run(tell())


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "ADDRESS_TTL_S", 0)
    monkeypatch.setattr(subject, "_PAUSE_S", 0)


def test_connections_follow_the_service(capsys: pytest.CaptureFixture[str]) -> None:
    async def story(shown: Any, ask: Any, client: Any) -> None:
        async with instance("first") as address:
            shown["addresses"] = [address]
            assert await ask() == "first hello"
            client.fault = NoLeader("no master leads")
            assert await ask() == "first hello"
            client.fault = None
        async with instance("second") as address:
            asking = asyncio.create_task(ask())
            await asyncio.sleep(0)
            shown["addresses"] = [address]
            assert await asking == "second hello"

    told(story, capsys)


def test_a_service_without_an_instance_is_named(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subject, "INSTANCE_WAIT_MAX_S", 0)

    async def story(_shown: Any, ask: Any, _client: Any) -> None:
        assert await ask() == ""
        assert capsys.readouterr().err == "trimast: no instance of web is reachable\n"

    told(story, capsys)


def test_a_service_without_ports_cannot_be_reached() -> None:
    def show(_name: str) -> Any:
        running = an_instance(state="running")
        return details(a_job("worker"), instances=[running])

    client: Any = SimpleNamespace(show=show)
    with pytest.raises(Failed, match="worker has no port: submit it with --ports 1"):
        asyncio.run(ServicePort(client, "worker").serve(0))


def test_a_job_that_has_finished_cannot_be_reached() -> None:
    def show(_name: str) -> Any:
        return details(a_job(state="done"))

    client: Any = SimpleNamespace(show=show)
    with pytest.raises(Failed, match="web has finished"):
        asyncio.run(ServicePort(client, "web").serve(0))
