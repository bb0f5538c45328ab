"""Requests are determined by seed and number, and together reach every call with every oddity."""

from typing import Final

from tests.fuzz.end_to_end.choices import request_of
from tests.fuzz.end_to_end.extreme_values import NUMBERS, OTHERS, TEXTS
from tests.fuzz.end_to_end.grpc_calls import METHODS
from tests.fuzz.end_to_end.requests import GrpcRequest, KnownIds, Request
from tests.fuzz.end_to_end.valid_jobs import JOBS
from trimast.master.auth.permissions import FOR_AGENTS, FOR_ALL, FOR_MACHINES, FOR_MASTERS, VERBS
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.spec import JobSpec

REQUESTS: Final = 2_000


def requests(seed: int) -> list[Request]:
    return [request_of(seed, number, KnownIds()) for number in range(REQUESTS)]


def test_a_seed_repeats_its_requests() -> None:
    known = KnownIds()
    for number in range(200):
        assert request_of(7, number, known) == request_of(7, number, known)
    assert request_of(7, 1, known) != request_of(8, 1, known)


def test_every_method_is_called_with_every_oddity() -> None:
    sent = requests(1)
    assert {each.method for each in sent if isinstance(each, GrpcRequest)} == set(METHODS)
    assert {*TEXTS, *NUMBERS, *OTHERS, "missing"} <= {each.change.oddity for each in sent}


def test_every_method_of_a_master_is_known() -> None:
    assert set(METHODS) == {*VERBS, *FOR_ALL, *FOR_AGENTS, *FOR_MACHINES, *FOR_MASTERS}


def test_the_jobs_are_valid_and_have_every_field() -> None:
    for job in JOBS:
        job_from_fields(job)
    fields = {name for job in JOBS for name in job} | {"name", "cpus", "memory"}
    assert fields == set(JobSpec.__struct_fields__)
