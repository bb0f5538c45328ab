"""A stored job is described by the fields that users write."""

from typing import Any

import pytest

from tests.harness.leader.recorded_attempts import a_job_with
from trimast.master.views.jobs.definition import define_job


def test_the_definition_keeps_secrets() -> None:
    _, job = a_job_with(command="./a --key 1", env={"KEY": "2"}, time_limit="90s", outputs=["3"])
    public = {
        "role": "*",
        "cpus": 1,
        "memory": 100,
        "count": 1,
        "time_limit": "90s",
        "strategy": "pack",
    }
    assert define_job(job, may_read_output=False) == public
    assert define_job(job, may_read_output=True) == {
        "command": "./a --key 1",
        "env": ["KEY"],
        "outputs": ("3",),
        **public,
    }


@pytest.mark.parametrize(
    "fields",
    [
        {"image": "redis", "volumes": ["/a:/b", "/c:/d:ro"]},
        {"image": "redis", "publish": ["6379"]},
        {"image": "redis", "publish": ["80:8080"]},
        {"after": ["first", "second:any"]},
        {"oom_policy": "continue"},
        {"count": 3, "max_parallel": 2},
        {"cron": {"schedule": "0 * * * *", "time_zone": "UTC"}},
        {"service": True, "scale": {"min": 1, "max": 4, "cpu": 0.5}},
        {"kill_grace": "5s"},
        {"ports": 1, "health": {"http": "/ready"}},
        {"health": {"command": "check"}},
    ],
)
def test_fields_are_shown_as_they_were_written(fields: dict[str, Any]) -> None:
    _, job = a_job_with(**fields)
    definition = define_job(job, may_read_output=True)
    assert {name: definition[name] for name in fields} == fields


@pytest.mark.parametrize(
    ("name", "written", "shown"),
    [
        ("max_parallel", 1, None),
        ("health", {"port": 80}, "tcp"),
        ("secrets", ["A"], [{"name": "A", "env": "A", "file": None}]),
        ("secrets", ["A:file=c"], [{"name": "A", "env": None, "file": "c"}]),
    ],
)
def test_other_fields_are_shown_by_their_effect(name: str, written: object, shown: object) -> None:
    _, job = a_job_with(**{name: written})
    assert define_job(job, may_read_output=True).get(name) == shown
