"""Watches the event stream like browsers do: `python -m tests.bench.scale.watchers --masters …`.

Each watcher has the connections of one open web page: the events of one master, and the status of
all. Messages are counted but not parsed, so that this process takes little from the masters.
"""

import argparse
import asyncio
from collections import Counter
from typing import Any, Final

from aiohttp import ClientSession, TCPConnector, WSMsgType

from tests.bench.scale.figures import publish

EVENTS: Final = "last=50&limit=100"
STATUS: Final = "only=status"


class Totals:
    def __init__(self) -> None:
        self.open: Counter[str] = Counter()
        self.messages = 0
        self.chars = 0

    def figures(self) -> dict[str, Any]:
        return {"open": +self.open, "messages": self.messages, "chars": self.chars}


async def _watch(session: ClientSession, address: str, query: str, totals: Totals) -> None:
    async with session.ws_connect(f"http://{address}/watch?{query}") as socket:
        totals.open[query] += 1
        async for message in socket:
            if message.type is WSMsgType.TEXT:
                totals.messages += 1
                totals.chars += len(message.data)
    totals.open[query] -= 1


async def run(options: argparse.Namespace) -> None:
    totals, masters = Totals(), options.masters.split(",")
    async with ClientSession(connector=TCPConnector(limit=0)) as session:
        watching = [
            asyncio.create_task(_watch(session, address, query, totals))
            for _ in range(options.watchers)
            for address, query in [(masters[0], EVENTS), *((each, STATUS) for each in masters)]
        ]
        await publish(totals.figures)
        for task in watching:
            task.cancel()
        await asyncio.gather(*watching, return_exceptions=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--masters", required=True, help="HTTP host:port,…; the first has events")
    parser.add_argument("--watchers", type=int, default=50)
    asyncio.run(run(parser.parse_args()))


if __name__ == "__main__":
    main()
