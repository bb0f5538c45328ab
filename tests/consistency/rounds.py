"""Runs one round for each pair of faults, inside the namespaces that `__main__.py` creates.

Each round has its own objects, and its history is checked and dropped when it finishes. So neither
the memory nor the time of a check grows with the length of the run.
"""

import json
import os
import signal
import sys
import textwrap
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from random import Random
from typing import Final

import msgspec

from tests.consistency.client import Client, Request, Unavailable
from tests.consistency.cluster import Cluster, Master, save_logs
from tests.consistency.faults import LEADER, Fault, cycle_pairs, find_healthy_majority
from tests.consistency.files import FileJobs
from tests.consistency.history import validate_history
from tests.consistency.nemesis import Nemesis, restore_quorum
from tests.consistency.workload import Workload
from tests.upgrade.builds import Build

COMMIT_WITHIN_S: Final = 40.0
"""The bound on a pause of commits. It is far above any election, since the machine may be busy."""

_CLIENTS: Final = 6
_TIMEOUTS_S: Final = (0.02, 0.3, 0.3, 0.5, 0.5, 1.0, 1.0, 8.0)
"""The shortest timeout lets a retry race with its first attempt. The longest outlasts a pause."""
_FAULT_DURATIONS_S: Final = (2.0, 4.0, 4.0, 9.0)
"""Some faults are repaired before the masters report an impairment, and some afterwards."""
_CALM_S: Final = 1.0
"""The time for which clients run before the faults, and after their repair."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The options of the command line, with absolute paths."""

    checkout: str
    logs: str
    masters: int
    minutes: float
    seed: int
    first_round: int


class Run:
    """The rounds on one cluster."""

    def __init__(self, settings: Settings, cluster: Cluster) -> None:
        self.violation_count = 0
        self._settings = settings
        self._cluster = cluster
        self._files = FileJobs()
        self._response_count = 0
        self._roles = restore_quorum(cluster, list(cluster.masters.values())[: cluster.size])
        leader = self._roles[LEADER].name
        with closing(Client({leader: cluster.peers[leader]})) as client:
            self._has_request_ids = "check_index" in json.dumps(client.fetch("/openapi.json"))

    @property
    def _members(self) -> list[Master]:
        return self._roles[: self._cluster.size]

    def run_rounds(self) -> None:
        """Run at least one round, and finish the round in which the time runs out."""
        settings = self._settings
        if not self._has_request_ids:
            print("This build has no preconditions, and only its submissions are retried.")
        deadline_s = time.monotonic() + 60 * settings.minutes
        rounds = enumerate(cycle_pairs(Random(settings.seed)), 1)
        try:
            for number, faults in islice(rounds, settings.first_round - 1, None):
                self._run_round(number, faults)
                if time.monotonic() >= deadline_s:
                    break
        except Unavailable as error:
            self._report(str(error))
        if not self._files.acknowledged_count:
            self._report("no job with a file was accepted")
        print(
            f"Checked {self._response_count} responses and {self._files.acknowledged_count} files. "
            f"Violations: {self.violation_count}."
        )

    def _run_round(self, number: int, faults: Sequence[Fault]) -> None:
        random = Random(f"{self._settings.seed}/{number}")
        names = [master.name for master in self._roles]
        plan = ", then ".join(fault.describe(names) for fault in faults)
        print(f"{time.strftime('%X')} round {number}: {names[LEADER]} leads; {plan}")
        workload = Workload(f"round-{number}", has_request_ids=self._has_request_ids)
        try:
            with ExitStack() as connections:
                self._run_clients(workload, faults, random, connections)
                self._roles = restore_quorum(self._cluster, self._members)
                client = self._open_client(self._members, connections)
                workload.finish(client)
                self._report(self._files.validate_jobs(client))
                self._report(self._files.validate_files(self._members))
                self._files.prune(client, random)
        finally:
            self._check_histories(workload)

    def _run_clients(
        self, workload: Workload, faults: Sequence[Fault], random: Random, connections: ExitStack
    ) -> None:
        """Let clients work before, during and after the faults."""
        stop = threading.Event()
        with ThreadPoolExecutor(_CLIENTS + 2) as threads, ExitStack() as stack:
            stack.callback(stop.set)
            uploader = self._open_client(self._members, connections)
            futures = [threads.submit(self._files.run_client, uploader, stop)]
            for number in range(_CLIENTS):
                client = self._open_client(self._members, connections)
                client.timeouts_s = _TIMEOUTS_S
                client.is_behind_proxy = number % 2 == 0
                client.random.seed(random.random())
                futures.append(threads.submit(workload.run_client, client, stop))
            operator = self._open_client(self._members, connections)
            nemesis = Nemesis(self._roles, operator, threads, random)
            time.sleep(_CALM_S)
            with nemesis.inject(faults):
                time.sleep(random.choice(_FAULT_DURATIONS_S))
                self._check_majority(faults, connections)
            for master in self._roles:
                if master.has_crashed():
                    self._report(f"{master.name} has exited by itself")
                master.revive()
            time.sleep(_CALM_S)
            if nemesis.member_change is not None:
                print(f"  change of members: {', '.join(nemesis.member_change.result().attempts)}")
            stop.set()
            for future in futures:
                future.result()

    def _check_majority(self, faults: Sequence[Fault], connections: ExitStack) -> None:
        """Check that a healthy, connected majority commits and serves all files, if one exists."""
        roles = find_healthy_majority(faults, self._cluster.size)
        if not roles:
            return
        healthy = [self._roles[role] for role in sorted(roles)]
        client = self._open_client(healthy, connections)
        deadline_s = time.monotonic() + COMMIT_WITHIN_S
        # Each probe is a new request, so that no remembered outcome can pass for a commit.
        probe = Request("POST", "/v1/leader/confirm")
        while (outcome := client.call(probe, within_s=1.0)).status != 200:
            if time.monotonic() >= deadline_s:
                self._report(
                    f"no commit for {COMMIT_WITHIN_S:g} s, although there is a healthy, connected "
                    f"majority among {', '.join(client.peers)}; last attempts: {outcome.attempts}"
                )
                break
            time.sleep(0.2)
        self._report(self._files.validate_files(healthy))

    def _check_histories(self, workload: Workload) -> None:
        if workload.errors:
            self._report("\n".join(["unexpected responses, such as:", *workload.errors[:5]]))
        for subject in workload.subjects:
            self._response_count += len(subject.records) - subject.count_unknown()
            if error := validate_history(subject.model, subject.records):
                self._report(f"{subject.name}: {error}")
                path = Path(self._settings.logs, f"{subject.name}.history")
                path.write_text("".join(f"{record}\n" for record in subject.records))

    def _open_client(self, masters: Sequence[Master], connections: ExitStack) -> Client:
        peers = {master.name: self._cluster.peers[master.name] for master in masters}
        return connections.enter_context(closing(Client(peers, self._has_request_ids)))

    def _report(self, violation: str | None) -> None:
        if violation is None:
            return
        self.violation_count += 1
        print(textwrap.indent(f"VIOLATION: {violation}", "  "))
        save_logs(Path(self._settings.logs))


def _interrupt_at_end_of_input(thread_id: int) -> None:
    os.read(sys.stdin.fileno(), 1)
    signal.pthread_kill(thread_id, signal.SIGINT)


def main() -> int:
    settings = msgspec.json.decode(sys.argv[1], type=Settings)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job ignores it.
    arguments = [threading.get_ident()]
    threading.Thread(target=_interrupt_at_end_of_input, args=arguments, daemon=True).start()
    print(f"Starting {settings.masters} masters and a spare. The seed is {settings.seed}.")
    build = Build(Path(settings.checkout), Path(sys.executable))
    exit_code = 1
    try:
        with ExitStack() as mounts:
            run = Run(settings, Cluster(build, settings.masters, mounts))
            run.run_rounds()
            if not run.violation_count:
                exit_code = 0
    except KeyboardInterrupt:
        print("The run was interrupted.")
    finally:
        if exit_code:
            save_logs(Path(settings.logs))
            print(f"The logs are in {settings.logs}.")
    return exit_code


if __name__ == "__main__":
    sys.exit(main())
