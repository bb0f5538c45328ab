"""Questions and orders of the web page."""

import copy
from random import Random
from typing import Any, Final

from tests.fuzz.end_to_end.document_mutations import change_document, document_to_bytes
from tests.fuzz.end_to_end.requests import KnownIds, PageQuestion

ORDERS: Final[tuple[dict[str, Any], ...]] = (
    {"what": "job", "name": "lasting", "order": "restart"},
    {"what": "drain", "id": "agent", "activate": True},
    {"what": "remove", "id": "none"},
    {"what": "kill", "framework_id": "jobs", "id": "none"},
    {"what": "pause", "framework_id": "jobs", "id": "none", "paused": False},
)


def page_question(random: Random, known: KnownIds) -> PageQuestion:
    task = {"framework_id": known.framework_id, "id": known.task_id, "agent_id": known.agent_id}
    about: dict[str, Any] = {
        "jobs": {},
        "job": {"name": known.job},
        "order": copy.deepcopy(random.choice(ORDERS)),
        "agents": {"id": known.agent_id},
        "tasks": {"skip": 1, "text": "t", "state": "running"},
        "task": {**task, "fence": 9},
        "file": {**task, "path": "stdout", "offset": 0},
        "directory": {**task, "path": ""},
        "launches": task,
        "usage": task,
        "reserved": {"agent_id": known.agent_id},
        "frameworks": {},
        "framework": {"id": known.framework_id},
        "roles": {},
    }
    name = random.choice(list(about))
    question = {"number": 1, "ask": name, "about": about[name]}
    is_in_answer = bool(about[name]) and random.randrange(10) > 0
    change = change_document(random, about[name] if is_in_answer else question)
    return PageQuestion(call=f"web page: {name}", change=change, text=document_to_bytes(question))
