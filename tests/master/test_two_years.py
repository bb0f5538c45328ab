"""Two years of turnover make a master no larger than six months do.

One leader lasts throughout, since a failover would hide its leaks. Each collection is also measured
on its own, because a small leak disappears in the total.
"""

import sys
from collections import Counter, deque
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path
from typing import Final

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import FRAMEWORK_INFO, a_report, a_task
from tests.harness.registry.access_commands import ADDRESSES, FOUND
from trimast.master.auth.audit import AuditLog
from trimast.master.leader import events as ev
from trimast.master.leader.effects import RespondToOperator
from trimast.master.leader.presence import StreamId
from trimast.master.metrics.gauges import StateCollector
from trimast.master.registry.auth import CreateToken, EnrollIdentity, GrantAccess, RevokeIdentity
from trimast.master.registry.auth_state import LoginRecord
from trimast.master.registry.command import Command
from trimast.master.registry.jobs.submission import ControlJob, JobAction, SubmitJob
from trimast.master.registry.logins import CreateLink, ExpireLogins, ExpireSessions
from trimast.master.registry.outcome import APPLIED
from trimast.master.registry.request_outcomes import ClientRequest
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import snapshot_chunks
from trimast.model.access import Grant, IdentityRecord, Level, TokenRecord
from trimast.model.identity import IdentityKind
from trimast.model.ids import FrameworkId, JobName, TaskId
from trimast.model.jobs.parser import job_from_fields
from trimast.model.refusal import Refused
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import DAY_MS
from trimast.replication.replicated_log import LogStatus

GROWTH_MAX: Final = 1.2
SLACK_ITEMS: Final = 4
AGENTS: Final = 3
KEPT_ON_PURPOSE: Final = (
    *("access.accounts", "revoked_users", "forgotten_index"),
    *("retired_masters", "retired_hosts", "revoked_masters"),
)
"""The collections with an entry for each former user or master; see docs/operating.md."""
BOUNDED_ELSEWHERE: Final = ("past_of", "bytes_of", "finished_of", "unstored", "_cursors")
"""Indexes of the job history, whose sizes vary with its content, and a cache that is cleared."""
SMALL_HISTORY: Final = {
    "leader.jobs.memory.agent_index.CURSORS_MAX": 20,
    "leader.jobs.eviction.FINISHED_JOBS_MAX": 20,
    "leader.jobs.eviction.PAST_JOBS_MAX": 200,
    "registry.jobs.attempt_numbers.NAMES_MAX": 50,
    "registry.state.COMPLETED_TASKS_MAX": 10,
    "registry.state.COMPLETED_FRAMEWORKS_MAX": 10,
}


class Turnover:
    """Replaces the jobs, frameworks, users, roles and machines of a cluster, again and again."""

    def __init__(self, directory: Path, *, jobs: int, frameworks: int) -> None:
        self.cluster = JobCluster()
        self._directory = directory
        self._audit_log = AuditLog(directory, bytes_max=1_000 * jobs)
        self._jobs = jobs
        self._frameworks = frameworks
        self._serial = 100_000
        self._user = ""
        self._master = "m1"
        self._commit(FOUND)
        for _ in range(AGENTS):
            self._add_agent()
        self.cluster.deploy(count=AGENTS, ports=1, max_per_agent=1)

    def run_month(self, step_days: int) -> int:
        """Let 30 days pass, and return the peak size of the audit log, which rotates."""
        self._replace_user_and_master()
        peak_bytes = 0
        for _ in range(30 // step_days):
            self._log_in()
            self._run_jobs()
            for _ in range(self._frameworks):
                self._run_framework()
            self._replace_agent()
            self.cluster.skip(step_days * DAY_MS)
            self._commit(ExpireSessions())
            self._commit(ExpireLogins())
            self._audit_log.lines("", 0)  # This waits for the writer.
            sizes = [path.stat().st_size for path in self._directory.iterdir()]
            peak_bytes = max(peak_bytes, sum(sizes))
            self.cluster.log.clear()
            self.cluster.started.clear()
        return peak_bytes

    def _new_name(self, prefix: str) -> str:
        self._serial += 1
        return f"{prefix}{self._serial}"

    def _commit(self, command: Command, by: str = "alice") -> None:
        request = ClientRequest(by, self._new_name("request").encode(), b"", None)
        position = len(self.cluster.log)
        effects = self.cluster.feed(ev.CommandRequested(1, command, by, client_request=request))
        [response] = [effect for effect in effects if isinstance(effect, RespondToOperator)]
        assert not isinstance(response.outcome, Refused), response.outcome
        self._audit_log.record((response.index, 0), self.cluster.log[position], APPLIED)

    def _enroll(self, kind: IdentityKind, name: str) -> bytes:
        key = sha256(self._new_name("key").encode()).digest()
        ends_at_ms = self.cluster.leader.state.clock_ms(self.cluster.now_ms) + DAY_MS
        token = TokenRecord(key, kind, name, 1, ends_at_ms)
        login = None
        if kind is IdentityKind.USER:
            token = replace(token, login_ms=DAY_MS)
            login = LoginRecord(key)
        addresses = ADDRESSES if kind is IdentityKind.MASTER else ""
        self._commit(CreateToken(token))
        self._commit(EnrollIdentity(key, IdentityRecord(kind, name, (key,), addresses), login))
        return key

    def _replace_user_and_master(self) -> None:
        if self._user:
            self._commit(RevokeIdentity(IdentityKind.USER, self._user))
            self.cluster.set_role(self._user, weight=1)
        self._user = self._new_name("user")
        self._commit(GrantAccess(self._user, Grant(Level.DEVELOPER)))
        self.cluster.set_role(self._user, weight=2)
        former_master = self._master
        self._master = self.cluster.registry.access.new_master_id()
        self._enroll(IdentityKind.MASTER, self._master)
        self._commit(RevokeIdentity(IdentityKind.MASTER, former_master))

    def _log_in(self) -> None:
        key = self._enroll(IdentityKind.USER, self._user)
        self._commit(CreateLink(key, key), self._user)

    def _add_agent(self) -> None:
        name = self._new_name("S")
        self._enroll(IdentityKind.AGENT, name)
        info = an_agent(cpus=200, mem_mib=200_000, ports=(31_000, 32_000))
        self.cluster.connect(name, replace(info, hostname=f"host-{name}"))

    def _replace_agent(self) -> None:
        cluster = self.cluster
        oldest = next(iter(cluster.running))
        cluster.end(*cluster.running[oldest], state=TaskState.FAILED)
        cluster.skip(600_000)
        cluster.disconnect(oldest)
        del cluster.running[oldest]
        self._add_agent()
        self._enroll(IdentityKind.AGENT, self._new_name("never-registers"))
        cluster.skip(60_000)

    def _submit(self, **fields: object) -> JobName:
        name = self._new_name("job")
        common = {"name": name, "command": ["true"], "role": f"{self._user}/{name}"}
        self._commit(SubmitJob(job_from_fields(common | fields)), self._user)
        return JobName(name)

    def _run_jobs(self) -> None:
        cluster = self.cluster
        for _ in range(self._jobs):
            self._submit(memory=100 + self._serial % 997)
        unfinished = [
            self._submit(cpus=1_000),
            self._submit(constraints=[f"rack={self._serial}"]),
            self._submit(service=True),
        ]
        cluster.wait(100 + 5 * self._jobs)
        for name in unfinished:
            self._commit(ControlJob(name, JobAction.CANCEL), self._user)
        cluster.wait(100)
        running = set(cluster.all_running)
        cluster.end(*sorted(cluster.killed & running), state=TaskState.KILLED)
        failing, *others = [task for task in cluster.all_running if task.startswith("job")]
        cluster.end(failing, state=TaskState.FAILED)
        cluster.end(*others)

    def _run_framework(self) -> None:
        cluster = self.cluster
        name = FrameworkId(self._new_name("framework"))
        stream_id = StreamId(self._serial)
        info = replace(FRAMEWORK_INFO, name=name, roles=(name,), principal=self._user)
        cluster.framework_subscribes(name, stream_id=stream_id, info=info)
        accepted, declined, _ignored = cluster.offers_within(100)
        agent_id = accepted.agent_id
        cluster.feed(ev.OffersDeclined(stream_id, (declined.offer_id,), refuse_ms=DAY_MS))
        tasks = [a_task(TaskId(f"t{n}"), agent_id=agent_id) for n in range(2 * self._frameworks)]
        cluster.accept(*tasks, offers=[accepted.offer_id], stream_id=stream_id)
        for task in tasks:
            fence = cluster.running[agent_id].pop(task.task_id)
            report = a_report(TaskState.FINISHED, 1, fence=fence, task_id=task.task_id)
            cluster.report_from(agent_id, replace(report, agent_id=agent_id, framework_id=name))
        cluster.feed(ev.TeardownRequested(stream_id))
        cluster.feed(ev.FrameworkDisconnected(stream_id))


def walk(root: object) -> Iterator[tuple[str, object]]:
    """Yield each object that `root` refers to once, with the attributes that lead to it."""
    seen: set[int] = set()
    pending = deque([("", root)])
    while pending:
        path, value = pending.popleft()
        if id(value) in seen or callable(value):
            continue
        seen.add(id(value))
        yield path, value
        if isinstance(value, dict):
            pending.extend((path, item) for item in (*value, *value.values()))
        elif isinstance(value, list | tuple | set | frozenset | deque):
            pending.extend((path, item) for item in value)
        elif not isinstance(value, str | bytes | int):
            names = (*getattr(value, "__slots__", ()), *getattr(value, "__dict__", ()))
            pending.extend((f"{path}.{name}", getattr(value, name, None)) for name in names)


def measure(cluster: JobCluster, audit_bytes: int) -> Counter[str]:
    """Return the totals of a master, and the number of items in each of its collections."""
    sizes = Counter({"audit log": audit_bytes})
    sizes["snapshot"] = sum(map(len, snapshot_chunks(capture(cluster.registry))))
    sizes["agents of the service"] = len(cluster.registry.jobs.attempts.of(JobName("web")).agents)
    metrics = CollectorRegistry()
    collector = StateCollector(
        clock_ms=lambda: cluster.registry.clock_ms,
        log_status=lambda: LogStatus("m1", "m1", True, 1, 1, 1, 1, 1, 1),
        peers=list,
        registry=cluster.registry,
        leader=lambda: cluster.leader.state,
    )
    metrics.register(collector)
    sizes["series"] = sum(len(metric.samples) for metric in metrics.collect())
    for path, value in walk(cluster.leader.state):
        sizes["memory"] += sys.getsizeof(value)
        is_exempt = path.endswith(KEPT_ON_PURPOSE + BOUNDED_ELSEWHERE)
        if isinstance(value, dict | list | set | deque) and not is_exempt:
            sizes[path] += len(value)
    return sizes


def find_growth(turnover: Turnover, step_days: int) -> dict[str, tuple[int, int]]:
    """Return all that is too large in month 24, with its sizes in months 6 and 24."""
    early = measure(turnover.cluster, max(turnover.run_month(step_days) for _ in range(6)))
    late = measure(turnover.cluster, max(turnover.run_month(step_days) for _ in range(18)))
    for total in ("snapshot", "memory", "audit log", "series"):
        print(f"{total}: {early[total]} in month 6, {late[total]} in month 24")  # noqa: T201
    return {
        name: (early[name], size)
        for name, size in late.items()
        if size > GROWTH_MAX * early[name] + SLACK_ITEMS
    }


def test_nothing_grows_in_two_years(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, limit in SMALL_HISTORY.items():
        monkeypatch.setattr(f"trimast.master.{name}", limit)
    assert find_growth(Turnover(tmp_path, jobs=12, frameworks=1), step_days=10) == {}


@pytest.mark.long
@pytest.mark.timeout(1_800)
def test_nothing_grows_in_two_years_with_the_real_history(tmp_path: Path) -> None:
    assert find_growth(Turnover(tmp_path, jobs=130, frameworks=12), step_days=2) == {}
