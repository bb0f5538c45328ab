"""The protocol in which agents serve files. The server is agent/packs/output_routes.py.

A request selects sandboxes (`Attempts` or `Launch`) and files in them (`FileQuery`). For each file,
the response has an `FileHeader` as a line of JSON, followed by the contents:

    {"number": 3, "attempt": 0, "fence": 52, "path": "stdout", "size": 3}
    hi
    {"number": 3, "attempt": 0, "fence": 52, "error": ""}

An entry without a path ends a sandbox. A sandbox without this end mark was not delivered.

`stdout` and `stderr` are streams, which include their rotated files. `./stdout` is the file itself.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple
from urllib.parse import quote

STREAMS: Final = ("stdout", "stderr")
PEER_PREFIX: Final = "/peers"
"""What an agent with a certificate puts before the path of its request to another agent."""
PEER_FILES_PATH: Final = PEER_PREFIX + "/jobs/{name}/files"
PEER_CHECKPOINT_PATH: Final = PEER_PREFIX + "/jobs/{name}/checkpoint"
PEER_RECORDS_PATH: Final = PEER_PREFIX + "/jobs/{name}/records"
DELETED_HEADER: Final = "Trimast-Deleted"
"""The response header that says why the agent has deleted sandboxes of a job."""
OMITTED_HEADER: Final = "Trimast-Entries-Left-Off"
"""The response header that counts the entries beyond the limit of a directory listing."""


class Attempts(NamedTuple):
    """The sandboxes of instances of a job.

    Attributes:
        since: The log index of the job. An earlier job with the same name has lower fences.
        numbers: The instances, or () for all.
        attempt: The number of the attempt, or None for the newest that the agent has.
    """

    job: str
    since: int
    numbers: Sequence[int] = ()
    attempt: int | None = None


class Launch(NamedTuple):
    """The sandbox of one task of any framework. Its entries have the number and the attempt 0.

    Attributes:
        fence: Identifies the launch, since task ids are reused; 0 for the latest.
    """

    framework_id: str
    task_id: str
    fence: int = 0

    @property
    def in_url(self) -> str:
        """The two segments that name the task in the routes of an agent."""
        return f"{quote(self.framework_id, safe='')}/{quote(self.task_id, safe='')}"

    def mesos_path(self, path: str) -> str:
        """Return the name of a path of the sandbox in the Mesos files API."""
        return f"/frameworks/{self.framework_id}/executors/{self.task_id}/latest/{path}"


class FileRange(NamedTuple):
    """At most `length` bytes from `offset` on, or without an offset the last bytes of a file.

    An offset also counts the bytes that log rotation has deleted, so that it stays valid.
    """

    offset: int | None
    length: int

    def clip(self, size: int, dropped: int = 0) -> tuple[int, int]:
        """Return the start and the end of this range within the `size` bytes that were kept."""
        if self.offset is None:
            wanted = size - self.length
        else:
            wanted = self.offset - dropped
        begin = min(max(0, wanted), size)
        return begin, min(begin + self.length, size)


WHOLE: Final = FileRange(0, 2**63)


class FileQuery(NamedTuple):
    """The files to read in each sandbox.

    Attributes:
        pattern: Such as `*.npy`, where `*` also matches `/`. A lone `*` selects the results. Other
            patterns also match scratch, but only a name selects a copy of input.
        part: The range of each file.
        is_listing: Whether to leave out the contents.
        holds: Whether the agent postpones log rotation, so that the reader misses no output.
        may_be_partial: Whether to accept what is left of a task that its machine has interrupted.
        is_result: Whether a name selects its file only if that is a result.
        has_directories: Whether directories have entries too, each after its contents.
    """

    pattern: str
    part: FileRange = WHOLE
    is_listing: bool = False
    holds: bool = False
    may_be_partial: bool = False
    is_result: bool = False
    has_directories: bool = False


class FileHeader(NamedTuple):
    """A file of one attempt, or without a path the end of that attempt's files.

    Attributes:
        fence: Identifies the launch, even among jobs with the same name. It is 0 if unknown.
        path: Relative to the sandbox.
        size: The bytes that exist, even if only a range follows.
        dropped: How many bytes of a long stream the agent has deleted.
        rotated: How many of the `size` bytes are in rotated files. It is sent only with a range.
        is_executable: Whether its owner may execute it.
        link: The target of a symbolic link, or "" for a regular file.
        error: At the end of an attempt's files, why they are incomplete; or "".
        is_stored: Whether the file comes from a result store. Agents do not send this field.
        is_written: In response to `is_result`, whether a result.json is known not to be a copy of
            input. Not every sandbox records that.
        is_damaged: Whether the `error` is that a file differs from what was written.
        mode: Its permissions. Streams have none, and neither have the files of some agents.
        carried: How many bytes of a stream are from the attempts that this one continues.
    """

    number: int
    attempt: int
    fence: int
    path: str = ""
    size: int = 0
    dropped: int = 0
    rotated: int = 0
    is_executable: bool = False
    link: str = ""
    error: str = ""
    is_stored: bool = False
    is_written: bool = False
    is_damaged: bool = False
    mode: int | None = None
    is_directory: bool = False
    carried: int = 0

    @property
    def end(self) -> int:
        """The number of bytes that the task has written."""
        return self.dropped + self.size


File = tuple[FileHeader, Iterator[bytes]]
"""An entry and its contents, which can be read only until the next entry is requested."""


def as_plain_file(path: str) -> str:
    """Return the name that reads a file as a directory lists it, without its rotated files."""
    if path in STREAMS:
        return f"./{path}"
    return path


def is_stream_or_bytecode(path: str) -> bool:
    """Return whether a path in a sandbox is none that users count among their job's files."""
    return path in STREAMS or "__pycache__" in path.split("/")
