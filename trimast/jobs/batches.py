"""Submits many jobs in few requests; see docs/decisions/0178-batches-of-jobs.md."""

import json
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any, Final

from trimast.jobs.api import JobApi, fit_body
from trimast.jobs.environments.summary import Summary
from trimast.jobs.environments.summary_text import warn_about_differences
from trimast.jobs.request import JobRequest
from trimast.jobs.shared_steps import sharing_steps
from trimast.model.jobs.names import BATCH_JOBS_MAX
from trimast.net.client.api_client import ApiClient
from trimast.net.client.responses import BatchOutcome, BatchOutcomes, Submission
from trimast.net.errors import (
    ClusterError,
    ErrorCode,
    InvalidRequest,
    NoLeader,
    OutcomeUnknown,
    error_from_response,
)

BATCH_BYTES_MAX: Final = 512 * 1024
"""Half of what masters accept. A larger job gets a request of its own."""

Outcome = Submission | ClusterError | ValueError
"""The response for an accepted job, or the error that its single submission would have raised."""
_Prepared = dict[str, Any] | ClusterError | ValueError
"""The body of a job, or the reason why it has none."""


def submit_in_batches(
    client: JobApi,
    jobs: Iterable[JobRequest | Mapping[str, Any]],
    notify: Callable[[Summary], None] = warn_about_differences,
) -> Iterator[Outcome]:
    """Submit jobs in this order, each at most once, and yield the outcome of each.

    Only a job with `OutcomeUnknown` may have been accepted despite its error. Once the cluster is
    unreachable, the remaining jobs get `NoLeader` without waiting for it again.

    Args:
        notify: Receives each distinct summary, before its job is submitted.
    """
    submitter = _Submitter(client, notify)
    batches = _divide(map(submitter.prepare, jobs))
    with ThreadPoolExecutor(1) as sender:
        batch = next(batches)
        while batch:
            response = sender.submit(submitter.send, batch)
            try:
                batch = next(batches, [])  # It is prepared while the masters work.
                wait([response])
            finally:  # Even after Ctrl-C, the user must learn which jobs exist.
                yield from response.result()


def _divide(jobs: Iterable[_Prepared]) -> Iterator[list[_Prepared]]:
    batch: list[_Prepared] = []
    batch_bytes = 0
    for job in jobs:
        size = len(json.dumps(job)) if isinstance(job, dict) else 0
        if batch and (len(batch) == BATCH_JOBS_MAX or batch_bytes + size > BATCH_BYTES_MAX):
            yield batch
            batch = []
            batch_bytes = 0
        batch.append(job)
        batch_bytes += size
    yield batch


class _Submitter:
    """What the batches of one submission have in common."""

    def __init__(self, client: JobApi, notify: Callable[[Summary], None]) -> None:
        self._client = client
        self._notify = notify
        self._steps: dict[Hashable, Any] = {}
        self._summary: Summary | None = None
        self._outage: NoLeader | None = None

    def prepare(self, job: JobRequest | Mapping[str, Any]) -> _Prepared:
        if self._outage is not None:
            return self._outage
        try:
            with sharing_steps(self._steps):
                body, summary = self._client.prepare(job)
            body = fit_body(body)
        except (ClusterError, ValueError) as error:
            self._note_outage(error)
            return error
        if summary != self._summary:
            self._summary = summary
            self._notify(summary)
        return body

    def send(self, batch: Sequence[_Prepared]) -> list[Outcome]:
        outcomes = iter(self._send_bodies([job for job in batch if isinstance(job, dict)]))
        return [next(outcomes) if isinstance(job, dict) else job for job in batch]

    def _send_bodies(self, bodies: Sequence[dict[str, Any]]) -> Iterable[Outcome]:
        if len(bodies) > 1 and self._outage is None:
            try:
                outcomes = _post_batch(self._client.api, bodies)
                if not all(isinstance(outcome, InvalidRequest) for outcome in outcomes):
                    return outcomes
                # No job was submitted. `JobApi.send` may know the remedy.
            except InvalidRequest:
                pass  # No job was submitted, because one is not JSON.
            except ClusterError as error:
                self._note_outage(error)
                return [error] * len(bodies)
        return map(self._send_single, bodies)

    def _send_single(self, body: dict[str, Any]) -> Outcome:
        if self._outage is not None:
            return self._outage
        try:
            return self._client.send(body)
        except ClusterError as error:
            self._note_outage(error)
            return error

    def _note_outage(self, error: Exception) -> None:
        if isinstance(error, NoLeader | OutcomeUnknown):
            self._outage = NoLeader("the job was not sent, because the cluster has not responded")


def _post_batch(api: ApiClient, bodies: Sequence[dict[str, Any]]) -> list[Outcome]:
    response: BatchOutcomes = api.write("POST", "/v1/job-batches", {"jobs": bodies})
    return list(map(_read_outcome, response["outcomes"]))


def _read_outcome(outcome: BatchOutcome) -> Outcome:
    if outcome["submission"] is not None:
        return outcome["submission"]
    error = error_from_response(500, json.dumps(outcome["refusal"]).encode())
    if error.code is ErrorCode.REQUEST_WITHDRAWN:
        return NoLeader("the job was not submitted, because its request has failed repeatedly")
    return error
