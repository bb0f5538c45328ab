"""Runs a client against a frozen master, a follower and a leader."""

import asyncio
import socket
from collections.abc import Callable

from tests.harness.clients.fake_master import FakeMaster, run
from trimast.net.client.api_client import ApiClient

Story = Callable[[ApiClient, FakeMaster], object]


def told(story: Story) -> Callable[[], None]:
    """Turn a story into a test with a frozen master, a follower and the leader, in this order."""

    async def main() -> None:
        # The kernel accepts the connections of the frozen master, but it never responds.
        with socket.create_server(("127.0.0.1", 0)) as frozen:
            async with FakeMaster("m2", leads=False) as follower, FakeMaster() as leader:
                follower.peers, leader.peers = [leader], [follower]
                http = [f"127.0.0.1:{frozen.getsockname()[1]}", follower.http, leader.http]
                with ApiClient(http, 10) as api:
                    await asyncio.to_thread(story, api, leader)

    return lambda: run(main())
