"""Reads the records of a drill's canary job from an agent."""

from typing import Final

from trimast.model.canary import RECORD_FILE, Record
from trimast.net.client.http_peer import HttpPeer
from trimast.output.agent_client import AgentClient
from trimast.output.errors import AgentUnreachable, ReadError
from trimast.output.protocol import Attempts, FileQuery

TIMEOUT_S: Final = 10.0


def read_canary(agent: HttpPeer, attempts: Attempts) -> list[tuple[int, Record]]:
    """Read the records of one agent, since a listing of all agents would hide duplicates.

    Raises:
        ConnectionError: The records cannot be read.
    """
    client = AgentClient(agent, timeout_s=TIMEOUT_S)
    try:
        return [
            (file.number, Record(tuple(b"".join(data).decode(errors="replace").split()), file.size))
            for file, data in client.read_files(attempts, FileQuery(RECORD_FILE))
            if file.path
        ]
    except AgentUnreachable as error:
        raise ConnectionError(str(error)) from None
    except ReadError as error:
        raise ConnectionError(f"the agent at {agent}: {error}") from None
