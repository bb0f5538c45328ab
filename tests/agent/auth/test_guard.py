"""The permissions of an agent's HTTP paths."""

import asyncio
import json
import os
from pathlib import Path
from threading import Event

import pytest

from tests.harness.agent.http_routes import showing
from tests.harness.certificates import NOW, issued
from trimast.agent.auth import guard
from trimast.agent.auth.guard import AGENT_ROUTES, RULES_FILE_NAME, RulesFile, add_audit_routes
from trimast.auth.hash_chain import ChainedFile
from trimast.auth.identification import Identifier
from trimast.auth.principal import RulesMissing
from trimast.model.access import AccessRules, Grant, KnownIdentity, Level, Verb
from trimast.model.identity import IdentityKind


@pytest.mark.parametrize(
    ("method", "path", "verb"),
    [
        ("GET", "/health", None),
        ("GET", "/sandbox/f/t/files", Verb.LOGS),
        ("GET", "/slave(1)/files/read.json", Verb.LOGS),
        ("POST", "/exec/f/t", Verb.EXEC),
        ("GET", "/forward/f/t", Verb.EXEC),
        ("GET", "/attach/f/t", Verb.EXEC),
        ("POST", "/api/v1", Verb.VIEW),
        ("GET", "/state", Verb.VIEW),
        ("GET", "/isolation", Verb.VIEW),
        ("GET", "/audit", Verb.OPERATE),
        ("GET", "/audit/check", Verb.OPERATE),
    ],
)
def test_each_path_needs_its_permission(method: str, path: str, verb: Verb | None) -> None:
    assert AGENT_ROUTES.verb(method, path) is verb


def test_other_paths_are_refused() -> None:
    with pytest.raises(KeyError):
        AGENT_ROUTES.verb("GET", "/new")


def get(path: str, file: ChainedFile) -> tuple[int, str]:
    async def main() -> tuple[int, str]:
        async with showing(lambda app: add_audit_routes(app, file)) as get, get(path) as response:
            return response.status, await response.text()

    return asyncio.run(main())


def with_entries(directory: Path) -> ChainedFile:
    file = ChainedFile(directory / "access.jsonl")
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
    assert json.loads(get("/audit/check", file)[1]) == {"entries": 3, "errors": []}
    path = tmp_path / "access.jsonl"
    path.write_text(path.read_text().replace("bob", "eve"))
    [fault] = json.loads(get("/audit/check", file)[1])["errors"]
    assert fault.startswith("access.jsonl, line 3: the line before it was changed")


def test_an_agent_without_entries_is_unchanged(tmp_path: Path) -> None:
    file = ChainedFile(tmp_path / "access.jsonl")
    assert get("/audit", file) == (200, "")
    assert json.loads(get("/audit/check", file)[1]) == {"entries": 0, "errors": []}


ALICE = KnownIdentity(IdentityKind.USER, "alice", (b"k1", b"k2"))
RULES = AccessRules(3, b"authorities", (ALICE,), (("alice", Grant(Level.VIEWER, ("a/*",))),))


def test_rules_hold_after_a_restart(tmp_path: Path) -> None:
    RulesFile(tmp_path).keep(RULES).result()
    kept = RulesFile(tmp_path)
    assert kept.rules == RULES
    assert kept.knows(IdentityKind.USER, "alice", b"k2")
    assert not kept.knows(IdentityKind.USER, "alice", b"other")
    assert kept.knows(IdentityKind.AGENT, "S1", b"any"), "nobody has revoked it"
    assert kept.grant_of("alice") == Grant(Level.VIEWER, ("a/*",))
    assert kept.grant_of("bob") is None


@pytest.mark.parametrize("kind", IdentityKind)
@pytest.mark.parametrize("is_damaged", [False, True])
def test_without_rules_every_certificate_is_refused(
    tmp_path: Path, kind: IdentityKind, is_damaged: bool
) -> None:
    if is_damaged:
        (tmp_path / RULES_FILE_NAME).write_bytes(b"damaged")
    identifier = Identifier("blue", RulesFile(tmp_path), lambda: NOW)
    with pytest.raises(RulesMissing):
        identifier.principal(issued(kind, "anybody").certificate_pem)


def test_rules_apply_while_the_disk_hangs(tmp_path: Path, monkeypatch) -> None:
    thawed = Event()
    monkeypatch.setattr(guard, "write_private", lambda *_: thawed.wait(60))
    rules = RulesFile(tmp_path)
    write = rules.keep(RULES)
    assert rules.knows(IdentityKind.USER, "alice", b"k2")
    assert not write.done()
    thawed.set()


def test_a_damaged_file_is_replaced_by_the_next_leader(tmp_path: Path) -> None:
    (tmp_path / RULES_FILE_NAME).write_bytes(b"\xff" * 9)
    rules = RulesFile(tmp_path)
    rules.keep(RULES).result()
    assert RulesFile(tmp_path).rules == RULES


def test_outdated_rules_do_not_return_after_a_failed_write(tmp_path: Path) -> None:
    rules = RulesFile(tmp_path)
    rules.keep(RULES).result()
    (tmp_path / f".{RULES_FILE_NAME}.{os.getpid()}.new").mkdir()
    rules.keep(AccessRules(4, b"authorities")).result()
    assert not RulesFile(tmp_path).has_rules
