"""The job routes of the HTTP API, for the command line and for `trimast.jobs`."""

import json
import os
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from trimast.jobs.description import BadDescription, check_description
from trimast.jobs.environments.sources import adopt_launcher_options, choose_for_command
from trimast.jobs.environments.summary import Summary
from trimast.jobs.environments.summary_text import warn_about_differences
from trimast.jobs.plan import make_plan
from trimast.jobs.provenance import collect_provenance
from trimast.jobs.recipe import record_recipe
from trimast.jobs.request import JobRequest, parse_job
from trimast.jobs.script_files import find_copied_script, refuse_directives
from trimast.jobs.shared_steps import run_once
from trimast.jobs.uploads import upload_plan
from trimast.model.identity import IdentityKind
from trimast.model.ids import JobName
from trimast.model.jobs.choices import SLURM_MAIL
from trimast.model.jobs.items import FIELDS_BYTES_MAX, JobItems
from trimast.model.jobs.names import LAST, spell_key
from trimast.model.jobs.variables import INHERITED_FIELD
from trimast.net.client.api_client import (
    ABSENT_AGENT_STATES,
    ELECTION_MAX_S,
    PAGE_ITEMS,
    WAIT_MS,
    ApiClient,
    quote_name,
)
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.responses import (
    Address,
    Addresses,
    AgentRow,
    AttemptFilePart,
    AttemptRow,
    InstanceOutcome,
    InstanceRow,
    JobActionResult,
    JobDefinition,
    JobDetails,
    JobExplanation,
    JobOutcomes,
    JobReport,
    JobRow,
    JobStates,
    OutputLocations,
    RetryBase,
    RetryResult,
    ServiceVersions,
    Submission,
    TaskUsage,
)
from trimast.net.errors import ClusterError, InvalidRequest, NoLeader, NotFound
lazy from trimast.jobs.context import add_context
lazy from trimast.jobs.errors import JobFailed
lazy from trimast.jobs.parameters import check_destinations
lazy from trimast.jobs.slurm.runtime import add_slurm_commands
lazy from trimast.jobs.variables import add_variables
lazy from trimast.model.jobs.bodies import pack_job

MARK_TIMEOUT_S: Final = 3.0
ROLLOUT_POLL_MS: Final = 500
"""A rollout can become complete by the passing of time alone."""

_NO_VARIABLES: Final = (
    "the job gets none of your variables, so name them with --env, or pass --clean: the leader is"
    " not upgraded"
)


class JobApi:
    """Requests about jobs. The results are the documents of the API, and all methods block.

    Args:
        is_local: Run jobs in the current directory; see `JobRequest.inherits_environment`.
    """

    def __init__(self, api: ApiClient, *, is_local: bool = False) -> None:
        self.api: Final = api
        self.is_local: Final = is_local

    def submit(
        self,
        job: JobRequest | Mapping[str, Any],
        notify: Callable[[Summary], None] = warn_about_differences,
        *,
        check_index: int | None = None,
        owner: str | None = None,
    ) -> Submission:
        """Upload the job's files and environment, submit it exactly once, and return the result.

        Args:
            notify: Receives the summary of the job, before the job is submitted.
            check_index: The `modify_index` that the job must have, or 0 if it must not exist.
            owner: The user whose job this updates, or None for the caller.

        Raises:
            BadDescription: The job is invalid. It was not submitted.
        """
        body, summary = self.prepare(job)
        body = fit_body(body)
        notify(summary)
        return self.send(body, check_index=check_index, owner=owner)

    def send(self, body: Mapping[str, Any], **query: object) -> Submission:
        """Submit a prepared job. A leader that does not know its inherited variables gets none."""
        try:
            submission: Submission = self.api.write("POST", "/v1/jobs", body, **query)
        except InvalidRequest:
            if not body.get(INHERITED_FIELD):
                raise
            # `prepare` has validated the variables, so any other error is raised again.
            rest = {name: value for name, value in body.items() if name != INHERITED_FIELD}
            submission = self.api.write("POST", "/v1/jobs", rest, **query)
            submission["notes"] = [*submission.get("notes", ()), _NO_VARIABLES]
        return submission

    def prepare(self, job: JobRequest | Mapping[str, Any]) -> tuple[dict[str, Any], Summary]:
        """Plan and upload a job. Return it as the masters take it. Raises BadDescription."""
        check_description(job.to_fields() if isinstance(job, JobRequest) else job)
        if not isinstance(job, JobRequest):
            job = parse_job(job, is_local=self.is_local)
        refuse_directives(job)
        if job.is_array:
            check_destinations(job)
        job = adopt_launcher_options(job)
        plan = make_plan(job, choose_for_command(job))
        if not job.inherits_environment:
            plan = add_variables(plan)
        plan = upload_plan(self.api, plan)
        summary = plan.summarize()
        body = add_context(_add_node_commands(plan.job)).to_body()
        if mail := body.pop(SLURM_MAIL, None):
            if run_once("mail server", self._has_mail_server):
                body |= mail
            else:
                notice = "--mail-user has no effect, because the cluster has no mail_server"
                summary = summary._replace(notices=[*summary.notices, notice])
        if body.get("provenance") is None:  # An engine has collected its own.
            runs_in_place = job.inherits_environment and not job.cwd
            provenance = run_once(
                ("provenance", plan.key),
                lambda: collect_provenance(summary, runs_in_place=runs_in_place),
            )
            script = find_copied_script(job)
            if provenance or script:
                recipe = record_recipe(job, plan.sources, summary, script)
                body["provenance"] = {**provenance, "recipe": recipe}
        return body, summary

    def _has_mail_server(self) -> bool:
        settings = self.api.get("/v1/config")["settings"]
        return any(row["name"] == "mail_server" and row["value"] for row in settings)

    def show(self, name: str, number: int | None = None) -> JobDetails:
        """Return the `JobDetails`, with only one instance if its number is given."""
        shown: JobDetails = self.api.get(_path(name), instance=number)
        return shown

    def definition(self, name: str) -> dict[str, Any]:
        """Return the main fields of a job, as far as the caller may read them."""
        definition: JobDefinition = self.api.get(f"{_path(name)}/definition")
        return definition["fields"]

    def addresses(self, name: str) -> list[Address]:
        """Return the addresses of the ready instances. This works without a leader."""
        found: Addresses = self.api.get(f"{_path(name)}/addresses")
        return found["addresses"]

    def report(self, name: str) -> JobReport:
        """Return the `JobReport`: failure groups, durations, timing and sizing."""
        report: JobReport = self.api.get(f"{_path(name)}/report")
        return report

    def instance(self, name: str, number: int) -> InstanceRow:
        row: InstanceRow = self.api.get(_path(name, number))
        return row

    def usage(self, instance: InstanceRow) -> TaskUsage:
        """Return what a running instance uses now, which the masters ask its agent."""
        agent_path = f"/v1/agents/{quote_name(instance['agent_id'])}"
        usage: TaskUsage = self.api.get(
            f"{agent_path}/tasks/jobs/{quote_name(instance['task_id'])}/usage"
        )
        return usage

    def list_failures(self, shown: JobDetails) -> list[InstanceRow]:
        """Return all failures of a whole job, oldest first. `shown` has only the most recent."""
        if len(shown["failures"]) >= shown["job"]["failed"]:
            return shown["failures"]
        path = f"{_path(shown['job']['name'])}/instances"
        rows: Iterator[InstanceRow] = self.api.list(path, state="failed")
        return sorted(rows, key=lambda row: row["ended_at_ms"] or 0)

    def items(self, name: str) -> JobItems:
        """Return the items or parameters of all instances."""
        found = self.api.get(f"{_path(name)}/items")
        return JobItems(found["parameters"], found["items"])

    def attempts(self, name: str, number: int | None = None) -> list[AttemptRow]:
        """Return the `AttemptRow`s of the job, or of one instance."""
        return list(self.api.list(f"{_path(self.resolve(name))}/attempts", instance=number))

    def read_tail(self, name: str, number: int, attempt: int, path: str) -> str:
        """Return the last 64 KiB of a text file in the sandbox of an attempt."""
        route = f"{_path(name, number)}/file"
        part: AttemptFilePart = self.api.get(route, attempt=attempt, path=path)
        return part["text"]

    def locations(
        self, name: str, start: int, number: int | None, *, previous: bool = False
    ) -> OutputLocations:
        """Return the `OutputLocations` of the instances from `start` on, or of one instance."""
        page: OutputLocations = self.api.get(
            f"{_path(name)}/outputs", start=start, instance=number, previous=previous or None
        )
        return page

    def outcomes(self, name: str, numbers: range) -> Iterator[InstanceOutcome]:
        """Yield the outcomes of at least these instances, as far as they exist."""
        start: int | None = numbers.start
        while start is not None and start < numbers.stop:
            page: JobOutcomes = self.api.get(f"{_path(name)}/outcomes", start=start)
            yield from page["outcomes"]
            start = page["next"]

    def explain(self, name: str) -> list[str]:
        explanation: JobExplanation = self.api.get(f"{_path(name)}/explanation")
        return explanation["lines"]

    def list_obstacles(self, name: str) -> list[str]:
        """Return the explanation without its summary, or [] if nothing of the job is waiting."""
        explanation: JobExplanation = self.api.get(f"{_path(name)}/explanation")
        return explanation["lines"][1:] if explanation["is_waiting"] else []

    def control(
        self, name: str, action: str, reason: str = "", *, number: int | None = None
    ) -> JobActionResult:
        """Apply an action such as "cancel" to a job or an instance; see `JobActionResult`."""
        name = self.resolve(name)

        body = {"reason": reason} if number is None else None
        path = f"{_path(name, number)}/{action}"
        result: JobActionResult = self.api.write("POST", path, body)
        return result

    def mark_fetched(self, job: JobRow) -> None:
        """Let the results of a job expire. If that fails or is not allowed, they merely stay."""
        if job["is_unfetched"]:
            body = {"index": job["index"], "ended_at_ms": job["ended_at_ms"]}
            with suppress(ClusterError):
                api = self.api.limited_to(MARK_TIMEOUT_S)
                api.write("POST", f"{_path(job['name'])}/fetched", body)

    def forget_older(self, age_ms: int, owner: str = "") -> int:
        """Remove the jobs of an owner that have finished this long ago, and return their number."""
        body = {"ended_before_ms": max(0, time.time_ns() // 1_000_000 - age_ms), "owner": owner}
        total = 0
        while count := self.api.write("POST", "/v1/forgotten-jobs", body)["count"]:
            total += count
        return total

    def retry_base(self, name: str, *, update: bool) -> RetryBase:
        """Return the version that a retry would change, or raise why it cannot."""
        base: RetryBase = self.api.get(f"{_path(name)}/retry-base", update=update)
        return base

    def retry(self, name: str, body: dict[str, Any], check_index: int | None = None) -> RetryResult:
        """Send a `RetryRequest` exactly once."""
        path = f"{_path(name)}/retry"
        result: RetryResult = self.api.write("POST", path, body, check_index=check_index)
        return result

    def scale(self, name: str, count: int) -> Submission:
        """Change the count of a service, and return the `Submission`."""
        name = self.resolve(name)

        path = f"{_path(name)}/scale"
        submission: Submission = self.api.write("POST", path, {"count": count})
        return submission

    def trigger(self, name: str) -> Submission:
        """Start a run of a cron job now, and return the `Submission` of that run."""
        submission: Submission = self.api.write("POST", f"{_path(self.resolve(name))}/trigger")
        return submission

    def set_time_limit(self, name: str, time_limit: str) -> JobActionResult:
        """Change the time limit of the running and all later attempts of a job."""
        path = f"{_path(self.resolve(name))}/time-limit"
        result: JobActionResult = self.api.write("POST", path, {"time_limit": time_limit})
        return result

    def versions(self, name: str) -> ServiceVersions:
        """Return the recent versions of a service."""
        history: ServiceVersions = self.api.get(f"{_path(name)}/versions")
        return history

    def roll_back(self, name: str, version: int) -> Submission:
        """Submit an earlier version of a service again, and return the `Submission`."""
        path = f"{_path(self.resolve(name))}/rollback"
        submission: Submission = self.api.write("POST", path, {"version": version})
        return submission

    def pull_image(self, name: str) -> Submission:
        """Roll out the image that a service's tag stands for now, and return the `Submission`."""
        path = f"{_path(self.resolve(name))}/pull"
        nonce = int.from_bytes(os.urandom(6), "big")
        submission: Submission = self.api.write("POST", path, {"nonce": nonce})
        return submission

    def follow_rollout(self, name: str, version: int | None = None) -> Iterator[JobDetails]:
        """Yield the result of `show` after each change, until the rollout of a service is over.

        Args:
            version: The version to wait for; by default, the newest one.

        Raises:
            JobFailed: The rollout has failed, or another version was submitted meanwhile.
            ValueError: The job is not a service.
        """
        first: tuple[int, int] | None = None
        had_instances = False
        path = _path(self.resolve(name))
        changes: Iterator[JobDetails] = self.api.watch(path, wait_ms=ROLLOUT_POLL_MS)
        for shown in changes:
            job = shown["job"]
            rollout = shown["rollout"]
            if rollout is None:
                raise ValueError(f"{job['name']} is not a service, so it has no rollout")
            newest = rollout["newest_version"]
            failed = f"the rollout of {job['name']} has failed"
            if not version:
                version = newest if rollout["error"] else job["version"]
            first = first or (job["index"], newest)
            had_instances = had_instances or job["count"] > 0
            is_replaced = job["version"] != version and newest != version
            if is_replaced or first != (job["index"], newest):
                raise JobFailed(f"{job['name']} was submitted again before its rollout was over")
            if had_instances and not job["count"] and rollout["is_updating"]:
                raise JobFailed(f"{job['name']} was scaled to 0 before its rollout was over")
            yield shown
            if rollout["state"] == "failed":
                raise JobFailed(f"{failed}: {rollout['reason']}")
            if job["version"] != version and not rollout["is_updating"]:
                raise JobFailed(
                    f"{failed}: {rollout['error']}; version {job['version']} runs again"
                )
            if rollout["state"] == "complete":
                return

    def cancel(self, name: str, reason: str = "") -> None:
        self.control(name, "cancel", reason)

    def states(self, names: Sequence[str], until: str = "all", wait_s: float = 0.0) -> list[JobRow]:
        """Return the row of each job, after waiting until "any" or "all" have finished."""
        rows: list[JobRow | None] = []
        for begin in range(0, len(names), PAGE_ITEMS):
            body = {"names": names[begin : begin + PAGE_ITEMS], "until": until}
            wait_ms = 0 if begin else round(wait_s * 1000)
            page: JobStates = self.api.query("/v1/job-states", body, wait_ms=wait_ms)
            rows += page["jobs"]
        if unknown := [name for name, row in zip(names, rows, strict=True) if row is None]:
            others = ""
            if len(unknown) > 1:
                others = f", nor {len(unknown) - 1} of the others"
            raise NotFound(f"there is no job {unknown[0]}{others}; see: trimast jobs --completed")
        return [row for row in rows if row is not None]

    def wait(
        self, names: Sequence[str], until: str = "all", timeout_s: float | None = None
    ) -> list[JobRow]:
        """Return the rows of the jobs once "any" or "all" have finished, or raise TimeoutError."""
        deadline_s = float("inf")
        if timeout_s is not None:
            deadline_s = time.monotonic() + timeout_s
        rows: dict[int, JobRow] = {}
        pending = dict(enumerate(map(self.resolve, names)))
        while pending:
            left_s = max(0.0, deadline_s - time.monotonic())
            client = JobApi(self.api.limited_to(left_s + ELECTION_MAX_S))
            try:
                found = client.states([*pending.values()], until, min(left_s, WAIT_MS / 1000))
            except NoLeader as error:
                if time.monotonic() < deadline_s:
                    raise
                raise TimeoutError(f"no leader responded within {timeout_s:g} s") from error
            rows |= zip(pending, found, strict=True)
            pending = {at: pin_name(rows[at]) for at in pending if not has_finished(rows[at])}
            if until == "any" and len(pending) < len(names):
                break
            if pending and time.monotonic() >= deadline_s:
                more = ""
                if len(pending) > 1:
                    more = f" and {len(pending) - 1} more"
                first = rows[next(iter(pending))]["name"]
                raise TimeoutError(f"{first}{more} did not finish within {timeout_s:g} s")
        return list(rows.values())

    def follow(self, name: str, number: int | None, interval_s: float) -> Iterator[JobDetails]:
        """Yield the result of `show` at least once per interval, until no instance is left.

        A single instance is reported as soon as it changes. An array changes too often for that.
        """
        name = self.resolve(name)
        changes: Iterator[JobDetails] = self.api.watch(
            _path(name), instance=number, wait_ms=round(interval_s * 1000)
        )
        shown = next(changes)
        first = shown["job"]
        while True:
            if pin_name(shown["job"]) != pin_name(first):  # Another job has taken the name.
                yield from self.follow(pin_name(first), number, interval_s)
                return
            yield shown
            if is_over(shown, number):
                return
            if number is None and shown["job"]["count"] > 1:
                self.states([name], wait_s=interval_s)
                shown = self.show(name)
            else:
                shown = next(changes)

    def agents(self) -> list[HttpPeer]:
        """Return the reachable agents."""
        return [
            self.api.peer(row["http"], IdentityKind.AGENT, row.get("key"))
            for row in self.list_agents()
            if row["http"] and row["state"] not in ABSENT_AGENT_STATES
        ]

    def list_agents(self) -> Iterator[AgentRow]:
        return self.api.list("/v1/agents")

    def resolve(self, name: str) -> str:
        """Resolve `last`, which could mean another job by the time a request is repeated."""
        if name == LAST:
            return self.show(name)["job"]["name"]
        return name


def key_of(job: JobRow) -> JobName:
    """Return the job's part of its task ids, by which agents know it."""
    return JobName(job["key"])


def pin_name(job: JobRow | Submission) -> str:
    """Return a name that means this job even after a later job has replaced it."""
    return spell_key(job["key"]) if job["key"] else job["name"]


def has_finished(job: JobRow) -> bool:
    return job["ended_at_ms"] is not None


def is_over(shown: JobDetails, number: int | None) -> bool:
    """Return whether the shown job, or its instance with this number, has finished."""
    return has_finished(shown["job"]) or not (number is None or shown["instances"])


def _path(name: str, number: int | None = None) -> str:
    if name in ("", ".", ".."):  # These would select another route.
        raise NotFound(f"there is no job {name!r}; see: trimast jobs --completed")
    job_path = f"/v1/jobs/{quote_name(name)}"
    if number is None:
        return job_path
    return f"{job_path}/instances/{number}"


def fit_body(job: dict[str, Any]) -> dict[str, Any]:
    """Return a prepared job in a form that fits into a request. Raises BadDescription."""
    if len(json.dumps(job)) <= FIELDS_BYTES_MAX:
        return job
    try:
        return pack_job(job)
    except ValueError as error:
        raise BadDescription(str(error)) from None


def _add_node_commands(job: JobRequest) -> JobRequest:
    """Give a job with `nodes` the commands with which it starts its tasks."""
    if not job.verbatim.get("nodes"):
        return job
    return add_slurm_commands(job)
