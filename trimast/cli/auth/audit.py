"""`trimast audit`: prints and verifies the audit logs of masters and agents."""

import json
import sys
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

import click

from trimast.cli.cluster.member_changes import fetch_members
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors
from trimast.cli.output import Row, json_option
from trimast.model.strings import printable
from trimast.net.client.responses import AgentRow, AuditCheck, Member
from trimast.net.errors import error_from_response
from trimast.output.agent_client import AgentClient
from trimast.output.errors import ReadError


@click.command()
@masters_options
@click.option("--by", default="", metavar="NAME", help="Show only entries of this user.")
@click.option(
    "--last",
    type=click.IntRange(0),
    default=100,
    show_default=True,
    help="Number of entries; 0 for all.",
)
@click.option(
    "--verify", is_flag=True, help="Verify that no entry was changed or removed on any machine."
)
@click.option(
    "--attempts",
    is_flag=True,
    help="Show denied requests, reads of other users' output, and commands run in tasks.",
)
@click.option("--launches", is_flag=True, help="Show launches and reservations by frameworks.")
@json_option
def audit(
    target: Target, by: str, last: int, verify: bool, attempts: bool, launches: bool, as_json: bool
) -> None:
    """Print the audit log, newest entry last.

    Every master keeps the same log, audit.jsonl, in its data directory. Each entry contains the
    digest of the previous one. --verify checks these digests on all masters and agents, and
    compares the entries of the masters; it exits with 1 if anything was changed, a master is still
    copying entries, or a machine does not respond. --attempts also queries all masters and agents.
    """
    if attempts and launches:
        raise InvalidUsage("choose either --attempts or --launches")
    masters = resolve_masters(target, waits=verify or attempts)
    if verify:
        with cli_errors():
            verdict = check_audit(masters)
        for line in verdict.good:
            print(line)
        if verdict.bad:
            raise Failed("\n".join(verdict.bad))
        return
    with cli_errors(), masters.api() as api:
        if attempts:
            _print_attempts(masters, by, last, as_json)
        else:
            lines = api.get_bytes("/v1/audit", by=by, last=last, launches=launches)
            _write(lines.splitlines(), as_json)


def _print_attempts(masters: Masters, by: str, last: int, as_json: bool) -> None:
    """Merge the access logs, because each master and agent records only its own requests."""
    replies = query_masters(masters, "/v1/audit/attempts", bytes.splitlines, by=by, last=last)
    of_agents = fetch_agent_access_logs(masters, by, last)
    # Each line begins with its time.
    found = sorted(
        line for lines in (*replies.values(), *of_agents.replies.values()) for line in lines or ()
    )
    _write(found[-last:], as_json)
    errors = [f"{name}: no response" for name, lines in replies.items() if lines is None]
    errors += (f"agent {agent_id}: {reason}" for agent_id, reason in of_agents.errors.items())
    if errors:
        raise Failed("\n".join(errors))


def _write(lines: Iterable[bytes], as_json: bool) -> None:
    for line in lines:
        if as_json:
            sys.stdout.buffer.write(line + b"\n")
            continue
        print(printable(_format_entry(json.loads(line))))


def _format_entry(entry: Row) -> str:
    if entry["by"]:
        actor = entry["by"]
    elif "from" in entry:
        actor = "(unknown)"
    else:
        actor = "(master)"
    line = f"{entry['at'][:19]}  {actor}"
    if entry.get("from"):
        line += f"  from {entry['from']}"
    line += f"  {entry['action']}"
    if "refused" in entry:
        line += f"  REFUSED: {entry['refused']}"
    return line


THREADS: Final = 32
"""The number of concurrent requests. Each agent that is down costs a timeout."""


@dataclass(frozen=True, slots=True)
class AgentReplies[ReplyT]:
    """The results of querying all agents.

    Attributes:
        replies: The replies, by agent id.
        errors: Why each remaining agent did not reply, by agent id.
    """

    replies: Mapping[str, ReplyT]
    errors: Mapping[str, str]


def fetch_agent_access_logs(masters: Masters, by: str, last: int) -> AgentReplies[list[bytes]]:
    """Return the entries of all agents. See `ChainedFile.lines` for `by` and `last`."""
    return _query_agents(masters, "/audit", bytes.splitlines, by=by, last=last)


def check_agents(masters: Masters) -> AgentReplies[tuple[int, tuple[str, ...]]]:
    """Return each agent's number of entries and any evidence of tampering."""

    def read(reply: bytes) -> tuple[int, tuple[str, ...]]:
        document = json.loads(reply)
        return int(document["entries"]), tuple(map(str, document["errors"]))

    return _query_agents(masters, "/audit/check", read)


def _query_agents[ReplyT](
    masters: Masters, path: str, read: Callable[[bytes], ReplyT], **query: str | int
) -> AgentReplies[ReplyT]:
    replies = dict[str, ReplyT]()
    errors = dict[str, str]()

    def ask(agent_id: str, http: str, key: str | None) -> None:
        try:
            agent = AgentClient(masters.agent_at(http, key))
            replies[agent_id] = read(agent.get(path, **query).body)
        except (Failed, ReadError, ValueError, KeyError) as error:
            errors[agent_id] = str(error)

    with masters.api() as api:
        rows: list[AgentRow] = list(api.list("/v1/agents"))
    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(lambda row: ask(row["id"], row["http"], row.get("key")), rows))
    return AgentReplies(replies, dict(sorted(errors.items())))


def query_masters[ReplyT](
    masters: Masters, path: str, decode: Callable[[bytes], ReplyT], **query: str | int
) -> dict[str, ReplyT | None]:
    """Return the reply of each master by id, or None for a master that does not respond."""
    timeout_s = masters.response_timeout_s
    members = fetch_members(masters)
    # The query may take long, so it is sent only to masters that are not frozen.
    responding = masters.api().poll_masters(is_patient=masters.is_patient)

    def ask(member: Member) -> ReplyT | None:
        if member["http"] not in responding:
            return None
        try:
            with masters.master_at(member["http"]).connect(timeout_s) as connection:
                response = connection.ask("GET", f"{path}?{urlencode(query)}", timeout_s=timeout_s)
        except OSError, ValueError:
            return None
        if response.status == 503:  # Its disk hangs.
            return None
        if response.status != 200:
            raise error_from_response(response.status, response.body)
        return decode(response.body)

    with ThreadPoolExecutor(THREADS) as pool:
        return dict(zip(members, pool.map(ask, members.values()), strict=True))


Replies = Mapping[str, AuditCheck | None]
"""The `AuditCheck` of each master."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a verification, as lines to print.

    Attributes:
        good: Checks that passed.
        bad: Unresponsive masters and agents, and evidence of tampering.
    """

    good: tuple[str, ...]
    bad: tuple[str, ...]


def check_audit(masters: Masters) -> Verdict:
    def ask(first_index: int, last_index: int) -> Replies:
        query = {"first_index": first_index, "last_index": last_index}
        return query_masters(masters, "/v1/audit/check", json.loads, **query)

    replies = ask(0, 0)
    common = common_range(replies)
    common_replies: Replies = {}
    if common is not None:
        common_replies = ask(*common)
    of_masters = verdict(replies, common, common_replies)
    of_agents = verdict_of_agents(check_agents(masters))
    return Verdict(of_masters.good + of_agents.good, of_masters.bad + of_agents.bad)


def common_range(replies: Replies) -> tuple[int, int] | None:
    """Return the index range that all nonempty logs cover, or None if there is nothing to compare.

    Ranges differ because masters rotate their files at different times, and a master may lag.
    """
    found = [reply for reply in replies.values() if reply is not None and reply["lines"]]
    first = max((reply["first_index"] for reply in found), default=0)
    last = min((reply["last_index"] for reply in found), default=0)
    if len(found) < 2 or first > last:
        return None
    return first, last


def verdict(replies: Replies, common: tuple[int, int] | None, compared: Replies) -> Verdict:
    """Evaluate the masters' replies. `compared` holds their replies for the common range."""
    good = list[str]()
    bad = list[str]()
    first_indexes = [reply["first_index"] for reply in replies.values() if reply and reply["lines"]]
    for name, reply in replies.items():
        if reply is None:
            bad.append(f"{name}: NOT CHECKED: no response")
        elif reply["errors"]:
            bad += (f"{name}: CHANGED: {error}" for error in reply["errors"])
        elif copy_error := reply["copy_error"]:
            bad.append(f"{name}: PARTIAL: {copy_error}")
        elif _has_lost_beginning(reply, min(first_indexes, default=0)):
            bad.append(f"{name}: PARTIAL: other masters have earlier entries")
        else:
            good.append(f"{name}: {_describe_intact(reply)}")
    masters_of: dict[str, list[str]] = {}
    for name, reply in compared.items():
        if reply is not None:
            masters_of.setdefault(reply["digest"], []).append(name)
    groups = [", ".join(names) for names in sorted(masters_of.values(), key=len, reverse=True)]
    if common is not None and groups:
        where = f"from log index {common[0]} to {common[1]}"
        if len(groups) == 1:
            good.append(f"{groups[0]}: the same entries {where}")
        else:
            bad.append(f"DIFFERENT entries {where}: {' | '.join(groups)}")
    return Verdict(tuple(good), tuple(bad))


def _has_lost_beginning(reply: AuditCheck, first_index: int) -> bool:
    """Return whether a log has no gap that would explain why it lacks the oldest entry."""
    return not reply["is_partial"] and reply["first_index"] != first_index


def _describe_intact(reply: AuditCheck) -> str:
    extent = "no entries"
    if reply["lines"]:
        where = f"log index {reply['first_index']} to {reply['last_index']}"
        extent = f"{reply['lines']} entries, {where}"
    if reply["is_partial"]:
        return f"unchanged but partial, {extent}; others are missing"
    return f"complete and unchanged, {extent}"


def verdict_of_agents(results: AgentReplies[tuple[int, tuple[str, ...]]]) -> Verdict:
    """Evaluate the agents' replies, naming only agents with errors, as there may be thousands."""
    bad = [
        f"agent {agent_id}: CHANGED: {error}"
        for agent_id, (_, errors) in sorted(results.replies.items())
        for error in errors
    ]
    bad += (
        f"agent {agent_id}: NOT CHECKED: {reason}" for agent_id, reason in results.errors.items()
    )
    unchanged = [entries for entries, errors in results.replies.values() if not errors]
    if not unchanged:
        return Verdict((), tuple(bad))
    good = f"agents: {len(unchanged)} unchanged, {sum(unchanged)} entries"
    return Verdict((good,), tuple(bad))
