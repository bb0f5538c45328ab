"""Editors and type checkers know the fields of a job.

mypy checks the calls below. In strict mode, it fails if a line lacks the error that it ignores.
"""

import inspect
from collections.abc import Callable
from typing import TYPE_CHECKING, get_type_hints

import pytest

from trimast import jobs
from trimast.jobs.fields import JobFields, MapFields

if TYPE_CHECKING:
    from trimast.dask.cluster import TrimastCluster

    jobs.submit("true", items=range(3), memory="2G", retries="always", files="a", cwd=None)
    jobs.submit("true", health={"http": "/"}, uris=["/a", jobs.upload(b"", "b")])
    jobs.map(abs, [1], memory=512, time_limit="90s", chunk=1)
    TrimastCluster(gpus=1, walltime="1:00:00")

    jobs.submit("true", memroy="2G")  # type: ignore[call-arg]
    jobs.submit("true", cpus="2")  # type: ignore[arg-type]
    jobs.submit("true", after="build")  # type: ignore[arg-type]
    jobs.submit("true", strategy="sprad")  # type: ignore[arg-type]
    jobs.submit("true", health={"htp": "/"})  # type: ignore[arg-type]
    jobs.map(abs, [1], service=True)  # type: ignore[call-arg]
    jobs.map(abs, [1], retries="always")  # type: ignore[arg-type]
    jobs.as_completed(abs, [1], time_limit=90)  # type: ignore[arg-type]
    TrimastCluster(gpu=1)  # type: ignore[call-arg]


@pytest.mark.parametrize(
    ("function", "fields"),
    [(jobs.submit, JobFields), (jobs.map, MapFields), (jobs.as_completed, MapFields)],
)
def test_notebooks_complete_the_keywords_that_type_checkers_accept(
    function: Callable[..., object], fields: type
) -> None:
    declared = get_type_hints(function).keys() - {"fields", "return"}
    accepted = declared | inspect.get_annotations(fields).keys()
    assert inspect.signature(function).parameters.keys() == accepted
