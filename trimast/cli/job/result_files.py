"""Names the files that a job has left on its agents, at the end of `trimast run`."""

from contextlib import closing, suppress
from itertools import islice
from typing import Final

from trimast.cli.connection import Masters
from trimast.jobs.api import JobApi
from trimast.jobs.environments.summary_text import NAMES_SHOWN
from trimast.net.errors import ClusterError
from trimast.output.agent_client import AgentClient, ConnectionPool
from trimast.output.errors import ReadError
from trimast.output.protocol import STREAMS, Attempts, FileQuery

LOCATIONS_MAX: Final = 4
ENTRIES_MAX: Final = 200
"""Of a large job, only a sample is listed, so that the command exits promptly."""
TIMEOUT_S: Final = 2.0


def describe_result_files(
    masters: Masters, client: JobApi, name: str, pool: ConnectionPool
) -> str | None:
    """Return a line about the files that `trimast job fetch` would copy, if there are any.

    The outcome of the job is known by now, so a failure to list the files is not an error.
    """
    try:
        page = JobApi(client.api.limited_to(TIMEOUT_S)).locations(name, 0, None)
    except ClusterError:
        return None
    locations = [row for row in page["locations"] if row["agent_http"] and row["has_output"]]
    is_sample = len(locations) > LOCATIONS_MAX
    paths = set[str]()
    for row in locations[:LOCATIONS_MAX]:
        peer = masters.agent_at(row["agent_http"], row.get("agent_key"))
        agent = AgentClient(peer, pool, timeout_s=TIMEOUT_S)
        attempts = Attempts(name, page["job"]["index"], row["numbers"], row["attempt"])
        listing = agent.read_files(attempts, FileQuery("*", is_listing=True))
        with suppress(ReadError), closing(listing):
            listed = [entry.path for entry, _ in islice(listing, ENTRIES_MAX)]
            is_sample |= len(listed) == ENTRIES_MAX
            paths.update(path for path in listed if path and path not in STREAMS)
    paths = {path for path in paths if "__pycache__" not in path.split("/")}
    if not paths:
        return None
    names = sorted(paths)[:NAMES_SHOWN]
    if is_sample or len(paths) > NAMES_SHOWN:
        names.append("...")
    option = " --in-place" if page["job"]["count"] == 1 else ""
    return f"the job wrote {', '.join(names)}; to copy here: trimast job fetch {name}{option}"
