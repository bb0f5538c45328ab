"""A client of the agent API that makes the same calls as the Mesos command line."""

import base64
import json
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp

from tests.harness.agent.fake_master import FakeMaster
from tests.harness.agent.whole_agent import tell
from trimast.agent.assembly.agent import RunningAgent
from trimast.mesos.recordio import RecordReader, to_record
from trimast.model.container import ContainerInfo
from trimast.model.task_lifecycle import TERMINAL_STATES, TaskState

JSON = "application/json"
PROTOBUF = "application/x-protobuf"
RECORDIO = "application/recordio"
STREAM = {"Accept": RECORDIO, "Message-Accept": JSON}


@dataclass
class Caller:
    """A client that makes calls about one task.

    Attributes:
        task: Container id of the task.
    """

    session: aiohttp.ClientSession
    task: str

    async def ask(self, kind: str, _headers: Any = None, **body: Any) -> tuple[int, Any]:
        """Return the status, and the response as a document or text."""
        call = {"type": kind, **({kind.lower(): body} if body else {})}
        async with self.session.post("/api/v1", json=call, headers=_headers) as response:
            if response.headers.get("Content-Type") == JSON:
                return response.status, await response.json()
            return response.status, await response.text()

    def nested(self, name: str) -> dict[str, Any]:
        return {"parent": {"value": self.task}, "value": name}

    async def stream(self, kind: str, **body: Any) -> AsyncIterator[dict[str, Any]]:
        """Yield the records of the response."""
        call = {"type": kind, kind.lower(): body}
        async with self.session.post("/api/v1", json=call, headers=STREAM) as response:
            assert response.status == 200, await response.text()
            assert response.headers["Content-Type"] == RECORDIO
            assert response.headers["Message-Content-Type"] == JSON
            reader = RecordReader()
            async for data in response.content.iter_any():
                for record in reader.feed(data):
                    yield json.loads(record)

    async def run(self, name: str, line: str, **more: Any) -> AsyncIterator[tuple[str, str]]:
        """Run a command in a session, and yield each piece of output with its stream's name."""
        body = {"container_id": self.nested(name), "command": {"value": line}, **more}
        async for record in self.stream("LAUNCH_NESTED_CONTAINER_SESSION", **body):
            if record["type"] == "DATA":
                data = record["data"]
                yield data["type"], base64.b64decode(data["data"]).decode()

    async def output(self, name: str, line: str, **more: Any) -> dict[str, str]:
        """Run a command until it exits, and return its output by stream."""
        written: dict[str, str] = {}
        async for where, text in self.run(name, line, **more):
            written[where] = written.get(where, "") + text
        return written

    async def type_in(self, name: str, *messages: dict[str, Any]) -> tuple[int, str]:
        """Send input with ATTACH_CONTAINER_INPUT.

        Args:
            name: The name of a nested container, or "" for the task itself.
        """
        container_id = self.nested(name) if name else {"value": self.task}

        async def records() -> AsyncIterator[bytes]:
            yield _record({"type": "CONTAINER_ID", "container_id": container_id})
            for message in messages:
                yield _record({"type": "PROCESS_IO", "process_io": message})

        headers = {"Content-Type": RECORDIO, "Message-Content-Type": JSON, "Accept": JSON}
        async with self.session.post("/api/v1", data=records(), headers=headers) as response:
            return response.status, await response.text()


def data(text: str) -> dict[str, Any]:
    encoded = base64.b64encode(text.encode()).decode()
    return {"type": "DATA", "data": {"type": "STDIN", "data": encoded}}


def resize(rows: int, columns: int) -> dict[str, Any]:
    size = {"window_size": {"rows": rows, "columns": columns}}
    return {"type": "CONTROL", "control": {"type": "TTY_INFO", "tty_info": size}}


HEARTBEAT = {"type": "CONTROL", "control": {"type": "HEARTBEAT", "heartbeat": {}}}
Story = Callable[[Caller], Awaitable[None]]


TERMINAL_OF_TASK = ContainerInfo(terminal=(7, 70))


def beside_a_task(
    story: Story,
    command: str = "exec sleep 60",
    container: ContainerInfo | None = None,
    **settings: Any,
) -> None:
    """Run a test against an agent that has a running task.

    The directory has a short name, since the length of a socket path is limited.
    """

    async def whole(master: FakeMaster, agent: RunningAgent) -> None:
        master.run("t", command, container=container)
        running = await master.until_reported("t", TaskState.RUNNING)
        assert running.container is not None
        async with aiohttp.ClientSession(f"http://{agent.http_address}") as session:
            await story(Caller(session, running.container.container_id))
        master.kill("t", grace_ms=0)
        await master.until(lambda: any(each.state in TERMINAL_STATES for each in master.reports))

    with tempfile.TemporaryDirectory() as directory:
        tell(Path(directory), whole, **settings)


def _record(body: dict[str, Any]) -> bytes:
    call = {"type": "ATTACH_CONTAINER_INPUT", "attach_container_input": body}
    return to_record(json.dumps(call).encode())
