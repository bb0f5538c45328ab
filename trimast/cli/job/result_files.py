"""Names the files that a job has left on its agents, at the end of `trimast run`."""

from contextlib import closing, suppress
from itertools import islice
from typing import Final, NamedTuple

from trimast.cli.connection import Masters
from trimast.jobs.api import JobApi, key_of
from trimast.jobs.environments.summary_text import NAMES_SHOWN
from trimast.net.errors import ClusterError
from trimast.output.agent_client import AgentClient, ConnectionPool
from trimast.output.errors import ReadError
from trimast.output.protocol import Attempts, FileQuery, is_stream_or_bytecode

LOCATIONS_MAX: Final = 4
ENTRIES_MAX: Final = 200
"""Of a large job, only a sample is listed, so that the command exits promptly."""
TIMEOUT_S: Final = 2.0


class ResultFiles(NamedTuple):
    """What a job has written besides its output.

    Attributes:
        line: Names the files that `trimast job fetch` would copy, or is "" if none was found.
        is_complete: Whether all files of all instances were listed.
    """

    line: str
    is_complete: bool


def list_result_files(
    masters: Masters, client: JobApi, name: str, pool: ConnectionPool
) -> ResultFiles:
    """Look for the files of a finished job.

    The outcome of the job is known by now, so a failure to list the files is not an error.
    """
    try:
        page = JobApi(client.api.limited_to(TIMEOUT_S)).locations(name, 0, None)
    except ClusterError:
        return ResultFiles("", is_complete=False)
    locations = [row for row in page["locations"] if row["agent_http"] and row["has_output"]]
    is_sample = len(locations) > LOCATIONS_MAX
    paths = set[str]()
    listed_count = 0
    for row in locations[:LOCATIONS_MAX]:
        peer = masters.agent_at(row["agent_http"], row.get("agent_key"))
        agent = AgentClient(peer, pool, timeout_s=TIMEOUT_S)
        attempts = Attempts(
            key_of(page["job"]), page["job"]["index"], row["numbers"], row["attempt"]
        )
        listing = agent.read_files(attempts, FileQuery("*", is_listing=True))
        with suppress(ReadError), closing(listing):
            listed = [entry.path for entry, _ in islice(listing, ENTRIES_MAX)]
            is_sample |= len(listed) == ENTRIES_MAX
            paths.update(path for path in listed if path and not is_stream_or_bytecode(path))
            listed_count += listed.count("stdout")
    is_complete = not is_sample and listed_count == page["job"]["count"]
    if not paths:
        return ResultFiles("", is_complete)
    names = sorted(paths)[:NAMES_SHOWN]
    if is_sample or len(paths) > NAMES_SHOWN:
        names.append("...")
    option = " --in-place" if page["job"]["count"] == 1 else ""
    name = page["job"]["name"]
    line = f"the job wrote {', '.join(names)}; to copy here: trimast job fetch {name}{option}"
    return ResultFiles(line, is_complete)
