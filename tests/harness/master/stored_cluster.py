"""Data directories of a small cluster, as its masters leave them, and a way to run commands."""

from pathlib import Path

from click.testing import CliRunner

from tests.harness.clients.command import CommandResult
from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, FRAMEWORK, FRAMEWORK_INFO, a_task
from trimast.master.recovery.__main__ import cli
from trimast.master.registry.cluster.agents import AdmitAgent
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.epochs import BeginEpoch
from trimast.master.registry.frameworks.registration import AdmitFramework
from trimast.master.registry.frameworks.tasks import LaunchTask
from trimast.master.registry.versions import AdoptRules
from trimast.master.server.registry_codec import command_to_bytes
from trimast.model.ids import MasterId, TaskId
from trimast.model.releases import OLDEST_DATA_VERSION
from trimast.replication.config import PeerAddress
from trimast.replication.membership import Configuration, Member
from trimast.replication.storage import entry
from trimast.replication.storage.configuration_codec import store_configuration
from trimast.replication.storage.files import OsDirectory
from trimast.replication.storage.identity import Identity, store_identity
from trimast.replication.storage.term_file import Ballot, TermFile
from trimast.replication.storage.wal import Wal
from trimast.replication.storage.wal_segments import flush_now

PEERS = "m1=h1:5053/h1:5052/h1:5050,m2=h2:5053/h2:5052/h2:5050,m3=h3:5053/h3:5052/h3:5050"
THREE = Configuration(
    5,
    {
        f"m{n}": Member(f"disk-m{n}", PeerAddress(f"h{n}", 5053), f"h{n}:5052/h{n}:5050")
        for n in (1, 2, 3)
    },
    {},
    1,
    0,
)


def run(*arguments: object, stdin: str | None = None) -> CommandResult:
    """Run a command, and return the output and the exit code that its users see."""
    done = CliRunner().invoke(cli, [str(each) for each in arguments], input=stdin)
    if done.exception is not None and not isinstance(done.exception, SystemExit):
        raise done.exception
    return CommandResult(done.exit_code, done.stdout, done.stderr)


def commands(tasks: int) -> list[Command]:
    launches = [LaunchTask(FRAMEWORK, a_task(TaskId(f"t{n}"))) for n in range(1, tasks + 1)]
    return [
        BeginEpoch(MasterId("m1")),
        AdmitAgent(AGENT, AGENT_INFO),
        AdmitFramework(FRAMEWORK, FRAMEWORK_INFO),
        *launches,
    ]


def make_data_directory(
    path: Path,
    master: str = "m1",
    *,
    cluster: str = "prod",
    configuration: Configuration = THREE,
    tasks: int = 2,
    committed: int | None = None,
    term: int = 1,
) -> Path:
    """Create the data directory of a master.

    Entry 1 is the leader's empty entry. Entries 2 to 4 hold the epoch with its rules, the agent
    and the framework. The launches follow.

    Args:
        committed: The last index that is known to be committed, or None for the last but one.
    """
    path.mkdir(parents=True)
    directory = OsDirectory(path)
    store_identity(directory, Identity(cluster, master, f"disk-{master}", 3))
    store_configuration(directory, configuration)
    TermFile.create(directory).store(Ballot(term, master))
    wal = Wal(directory, segment_bytes_max=1 << 20)
    wal.add(b"\x01", 1, 0)
    for command in commands(tasks):
        data = command_to_bytes(Entry(min(1, wal.last_index - 1), 7, command))
        batch = [data]
        if isinstance(command, BeginEpoch):
            batch.append(command_to_bytes(Entry(1, 7, AdoptRules(OLDEST_DATA_VERSION, "blue"))))
        wal.add(b"\x01" + entry.pack(batch), wal.last_index + 1, term)
    wal.setRaftCommitIndex(wal.last_index - 1 if committed is None else committed)
    flush_now(wal)
    wal.close()
    return path


def contents(path: Path) -> dict[str, bytes]:
    return {each.name: each.read_bytes() for each in sorted(path.iterdir()) if each.is_file()}
