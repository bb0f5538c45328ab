"""Empty masters read each other's ballots."""

import asyncio
from contextlib import closing

import pytest

from trimast.cli.errors import run_async
from trimast.cli.machines.ballot_exchange import fetch_ballot, serve_ballot
from trimast.cli.machines.founder_election import Ballot

BALLOT = Ballot("1", vote="1")


def test_an_election_that_ends_during_a_request_logs_nothing(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def elect() -> None:
        with closing(await serve_ballot("127.0.0.1", 0, b"secret", lambda: BALLOT)) as server:
            host, port = server.sockets[0].getsockname()
            _, slow_reader = await asyncio.open_connection(host, port)
            assert await fetch_ballot(f"{host}:{port}", b"secret") == BALLOT
        slow_reader.transport.abort()

    run_async(elect)
    assert caplog.text == ""
