"""Masters validate the environment of a job, and keep it from releases that would ignore it."""

from typing import Any

import pytest

from tests.harness.agent.job_tasks import ENVIRONMENT, ENVIRONMENT_URI, a_job, order_for
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.launch_rules import check_launch


def a_job_with(**changes: Any) -> JobInfo:
    return a_job(uris=[ENVIRONMENT_URI], environment={**ENVIRONMENT, **changes})


def check(job: JobInfo) -> None:
    order = order_for(job)
    check_launch(order.task, order.options)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("digest", "cd" * 32),
        ("digest", "../other"),
        ("python", "--help"),
        ("python", "/bin/true"),
        ("python", ""),
        ("import_paths", ["/srv"]),
        ("import_paths", ["a/../.."]),
        ("import_paths", ["a:/srv"]),
        ("shared_python", "python3"),
        ("shared_module", "a, b"),
    ],
)
def test_an_invalid_value_is_refused(field: str, value: object) -> None:
    valid = {"shared_python": "/bin/python3", "shared_module": "json"}
    with pytest.raises(ValueError, match=f"environment.{field}: "):
        check(a_job_with(**{**valid, field: value}))


def test_an_image_has_no_environment() -> None:
    with pytest.raises(ValueError, match="install the packages in the image"):
        check(a_job(uris=[ENVIRONMENT_URI], environment=ENVIRONMENT, image="alpine"))
