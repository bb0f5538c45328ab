"""Reads a file of a `Launch` from an agent of release 1.0, which can only select `Attempts`."""

from collections.abc import Generator

from trimast.model.jobs.patterns import unescape_pattern
from trimast.output.agent_client import AgentClient
from trimast.output.errors import ReadError
from trimast.output.protocol import STREAMS, WHOLE, Entry, File, FileQuery, FileRange, Launch


def read_launch(
    agent: AgentClient, launch: Launch, query: FileQuery
) -> Generator[File, None, None]:
    """Do what `AgentClient.read_files` does, with the older routes if the agent lacks that one."""
    path = unescape_pattern(query.pattern)
    try:
        yield from agent.read_files(launch, query)
        return
    except ReadError as error:
        if error.status != 404 or path is None:
            raise
    end_mark = Entry(number=0, attempt=0, fence=launch.fence)
    entry = end_mark._replace(path=path)
    if query.part == WHOLE:
        with agent.open(
            "/files/download", path=launch.mesos_path(path), fence=launch.fence
        ) as response:
            yield entry._replace(size=int(response.headers["content-length"])), response.chunks
    elif path in STREAMS:
        yield _read_stream(agent, launch, entry, query.part)
    else:
        yield _read_text(agent, launch, entry, query.part)
    yield end_mark, iter(())


def _read_stream(agent: AgentClient, launch: Launch, entry: Entry, part: FileRange) -> File:
    """Read from the current file of a stream. Its rotated files count as dropped."""
    route = f"/sandbox/{launch.in_url}/{entry.path}"
    begin = 0
    while True:
        response = agent.get(route, fence=launch.fence, offset=begin, length=part.length)
        size = int(response.headers["trimast-file-bytes"])
        dropped = int(response.headers["trimast-file-dropped-bytes"])
        # Only a response tells where the range is in the file, and each rotation moves it.
        wanted_begin, end = part.clip(size, dropped)
        if wanted_begin == begin:
            return entry._replace(size=size, dropped=dropped), iter([response.body[: end - begin]])
        begin = wanted_begin


def _read_text(agent: AgentClient, launch: Launch, entry: Entry, part: FileRange) -> File:
    """Read at most 64 KiB for display. The agent replaces the bytes that are not UTF-8."""
    file = {"path": launch.mesos_path(entry.path), "fence": launch.fence}
    size = agent.get_json("/files/read", **file)["offset"]
    begin, end = part.clip(size)
    text = agent.get_json("/files/read", **file, offset=begin, length=end - begin)["data"]
    return entry._replace(size=size), iter([text.encode()])
