"""Query parameters of `/tasks`."""

import pytest

from master.edge.mesos.legacy.tasks import TaskQuery
from master.edge.mesos.listings import task_query
from trimast.model.ids import FrameworkId, TaskId


@pytest.mark.parametrize(
    ("query", "meant"),
    [
        ({}, TaskQuery()),
        ({"limit": "-1", "offset": "0"}, TaskQuery(limit=None)),
        ({"limit": "-2"}, TaskQuery(limit=None)),
        (
            {"limit": "5", "offset": "10", "order": "asc"},
            TaskQuery(limit=5, offset=10, oldest_first=True),
        ),
        (
            {"framework_id": "f", "task_id": "t"},
            TaskQuery(framework_id=FrameworkId("f"), task_id=TaskId("t")),
        ),
        ({"limit": "", "framework_id": ""}, TaskQuery()),
    ],
)
def test_task_queries_are_parsed(query: dict[str, str], meant: TaskQuery) -> None:
    assert task_query(query) == meant


@pytest.mark.parametrize(
    "query",
    [
        {"limit": "many"},
        {"limit": "9" * 30},
        {"offset": "1.5"},
        {"limit": "\u0661"},
        {"order": "random"},
    ],
)
def test_invalid_parameters_are_ignored(query: dict[str, str]) -> None:
    assert task_query(query) == TaskQuery()
