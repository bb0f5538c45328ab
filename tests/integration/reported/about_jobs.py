"""Reports about how jobs are placed, repeated and replaced."""

import signal
from datetime import UTC, datetime

from tests.integration.reported.reports import Seen, User, report
from trimast.local.lifecycle import kill_member
from trimast.local.processes import send, wait_gone
from trimast.model.jobs.choices import Overlap
from trimast.model.jobs.cron import Cron, next_due_ms


@report(3, is_slow=True)
def attempts_of_five_minutes_count(user: User) -> Seen:
    user.trimast(
        "submit", "--name", "slow", "--retries", "1", "--", "sh", "-c", "sleep 301; exit 1"
    )
    user.wait(lambda: user.state("slow") == "failed", timeout_s=700)
    return Seen(user.state("slow"), "failed")


@report(4)
def an_update_that_fits_nowhere_stops_nothing(user: User) -> Seen:
    service = ("submit", "--service", "--name", "web")
    user.trimast(*service, "--", "sleep", "5000")
    user.wait(lambda: bool(user.tasks("web")))
    user.trimast(*service, "--memory", "99999", "--", "sleep", "5000")
    user.wait(lambda: not user.tasks("web"), timeout_s=5)
    says_why = "no agent can ever run it" in user.trimast("explain", "job", "web")
    return Seen((user.tasks("web"), says_why), (["web.0.0"], True))


@report(5)
def a_job_that_has_succeeded_may_be_forgotten(user: User) -> Seen:
    user.trimast("submit", "--name", "align", "--", "sleep", "4")
    user.trimast("submit", "--name", "fetch", "--wait", "--", "true")
    user.trimast("submit", "--name", "report", "--after", "fetch", "--after", "align", "--", "true")
    user.trimast("job", "forget", "fetch")
    user.trimast("job", "wait", "report")
    return Seen(user.state("report"), "done")


@report(6)
def last_is_the_newest_job(user: User) -> Seen:
    for name in ("other", "build@feature"):
        user.trimast("submit", "--name", name, "--", "sleep", "5000")
    response = user.trimast("job", "cancel", "last").strip()
    return Seen(response, "build@feature is being cancelled")


@report(7)
def a_failed_health_check_is_retried(user: User) -> Seen:
    file = user.cluster.directory / "unhealthy.toml"
    file.write_text("""
        name = "unhealthy"
        command = "sleep 300"
        retries = 2
        health = {command = "false", delay = "1s", interval = "1s", failures = 1, grace = "0s"}
    """)
    user.trimast("submit", str(file), "--wait")
    [failure] = user.job("unhealthy")["failures"]
    names_it = "health check" in failure["message"]
    return Seen((failure["task_id"], names_it), ("unhealthy.0.2", True))


@report(8)
def a_worker_that_ends_normally_starts_again_soon(user: User) -> Seen:
    user.trimast("submit", "--service", "--name", "worker", "--", "sleep", "1")
    has_restarted = user.wait(lambda: "worker.0.8" in str(user.job("worker")), timeout_s=60)
    # Only failures cause an exponential backoff.
    failures = sum(instance["failures"] for instance in user.job("worker")["instances"])
    return Seen((has_restarted, failures), (True, 0))


@report(9)
def a_released_schedule_waits_for_its_next_time(user: User) -> Seen:
    def seconds() -> int:
        return datetime.now(UTC).second

    user.wait(lambda: seconds() < 50, timeout_s=15)
    user.trimast("submit", "--name", "nightly", "--cron", "* * * * *", "--", "date")
    user.trimast("job", "hold", "nightly")
    user.wait(lambda: seconds() >= 55, timeout_s=60)
    user.wait(lambda: 2 <= seconds() < 30, timeout_s=15)
    user.trimast("job", "release", "nightly")
    user.wait(lambda: "nightly@" in user.trimast("jobs", "--completed"), timeout_s=10)
    return Seen("nightly@" in user.trimast("jobs", "--completed"), False)


@report(14, agents=5)
def retired_agents_do_not_end_the_repair_of_services(user: User) -> Seen:
    cluster = user.cluster
    *working, first, second = cluster.agents
    for agent in (first, second):
        assert agent.process is not None
        send(agent.process, signal.SIGUSR1)
        wait_gone([agent.process], 20)
    described = ("--name", "web", "--count", "3", "--lost-after", "5s")
    user.trimast("submit", "--service", *described, "--", "sleep", "3000")
    user.wait(lambda: len(user.tasks("web")) == 3)
    kill_member(cluster, working[0].id)
    is_repaired = user.wait(lambda: "web.0.1" in str(user.tasks("web")) or _moved(user), 60)
    removing = ("agent", "remove", first.agent_id)
    user.wait(lambda: "not unreachable yet" not in user.trimast(*removing), 120)
    return Seen((is_repaired, first.agent_id in user.trimast("agents")), (True, False))


def _moved(user: User) -> bool:
    """Whether three instances run, one of them for the second time."""
    tasks = user.tasks("web")
    return len(tasks) == 3 and any(task.endswith(".1") for task in tasks)


@report(18)
def an_hourly_schedule_has_no_extra_run_in_spring(_user: User) -> Seen:
    at_ms = round(datetime(2026, 3, 29, 0, 0, tzinfo=UTC).timestamp()) * 1000
    dues: list[str] = []
    for _ in range(2):
        at_ms = next_due_ms(Cron("30 * * * *", "Europe/Berlin", Overlap.SKIP, 0), at_ms) or 0
        dues.append(f"{datetime.fromtimestamp(at_ms / 1000, UTC):%H:%M}")
    return Seen(dues, ["00:30", "01:30"])
