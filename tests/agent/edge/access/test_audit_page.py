"""The access log of an agent, as operators read it from afar."""

import asyncio
import json
from pathlib import Path

import pytest

from agent.edge.access.audit_page import add_audit_routes
from tests.agent.edge.pages import showing
from trimast.edge.access.chained_file import ChainedFile


def get(path: str, file: ChainedFile) -> tuple[int, str]:
    async def main() -> tuple[int, str]:
        async with showing(lambda app: add_audit_routes(app, file)) as get, get(path) as answer:
            return answer.status, await answer.text()

    return asyncio.run(main())


def with_entries(folder: Path) -> ChainedFile:
    file = ChainedFile(folder / "access.jsonl")
    for number, by in enumerate(("ann", "bob", "ann")):
        file.append({"at": str(number), "by": by})
    return file


@pytest.mark.parametrize(
    ("query", "wanted"),
    [("", "012"), ("?by=ann", "02"), ("?by=ann&last=1", "2"), ("?last=2", "12")],
)
def test_entries_are_selected_by_client_and_number(tmp_path: Path, query: str, wanted: str) -> None:
    status, text = get(f"/audit{query}", with_entries(tmp_path))
    assert status == 200
    assert "".join(json.loads(line)["at"] for line in text.splitlines()) == wanted


def test_a_number_that_is_none_is_refused(tmp_path: Path) -> None:
    assert get("/audit?last=all", with_entries(tmp_path))[0] == 400


def test_a_changed_entry_is_found(tmp_path: Path) -> None:
    file = with_entries(tmp_path)
    assert json.loads(get("/audit/check", file)[1]) == {"entries": 3, "faults": []}
    path = tmp_path / "access.jsonl"
    path.write_text(path.read_text().replace("bob", "eve"))
    [fault] = json.loads(get("/audit/check", file)[1])["faults"]
    assert fault.startswith("access.jsonl, line 3: the line before it was changed")


def test_an_agent_without_entries_is_unchanged(tmp_path: Path) -> None:
    file = ChainedFile(tmp_path / "access.jsonl")
    assert get("/audit", file) == (200, "")
    assert json.loads(get("/audit/check", file)[1]) == {"entries": 0, "faults": []}
