"""Journals after a crash or with a damaged disk."""

import os
from pathlib import Path

import pytest

from tests.harness.agent.one_agent import (
    INFO,
    KEY,
    LINK,
    OTHER,
    RULES,
    feed,
    new_agent,
    on_disk,
    run_order,
    said,
    started,
    uuid,
    welcome,
)
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import FindProcess, WriteRecords
from trimast.agent.core.events import LinkOpened, ProcessExited
from trimast.agent.core.records import ProcessSpawned, Record, TaskAccepted, records_to_bytes
from trimast.agent.core.recovery import recover
from trimast.agent.launcher.journal_format import frame
from trimast.agent.server.journal import JournalUnusable, read_journal
from trimast.model.agent_link import ReportsTaken


def written() -> list[tuple[Record, ...]]:
    """Return the journal of an agent with two tasks, one of them finished and acknowledged.

    Each record has its own frame.
    """
    agent: Agent = new_agent()
    effects = agent.handle(LinkOpened(LINK), 0)
    effects += said(agent, welcome()) + on_disk(agent)
    effects += said(agent, run_order()) + said(agent, run_order(OTHER, 8)) + on_disk(agent)
    effects += feed(agent, started(), started(OTHER, 8)) + on_disk(agent)
    effects += feed(agent, ProcessExited(KEY, 7, 3, None)) + on_disk(agent)
    taken = tuple(uuid(number) for number in (1, 3, 5))
    effects += said(agent, ReportsTaken(taken)) + on_disk(agent)
    return [effect.records for effect in effects if isinstance(effect, WriteRecords)]


WRITTEN = written()
FRAMES = [frame(records_to_bytes(records)) for records in WRITTEN]
DATA = b"".join(FRAMES)


def check(records: list[Record]) -> None:
    """After recovery, each recorded task is searched for, reported or finished."""
    state, effects = recover(records, RULES, INFO)
    accepted = {(r.key, r.fence) for r in records if isinstance(r, TaskAccepted)}
    begun = {(r.key, r.fence): r.pid for r in records if isinstance(r, ProcessSpawned)}
    sought = {(e.key, e.fence): e.pid for e in effects if isinstance(e, FindProcess)}
    live = {(task.key, task.fence) for task in state.tasks.values() if task.is_live}
    over = {(t.key, t.fence) for t in state.tasks.values() if not t.is_live} | set(
        state.ended.items()
    )
    assert sought == {run: begun.get(run, 0) for run in live}
    assert live | over == accepted
    assert not live & over
    assert state.epoch_written == state.epoch_seen


def test_a_cut_at_any_byte_loses_no_promise(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fsync", lambda _: None)  # Two for each byte would take seconds.
    path = tmp_path / "journal"
    ends = [sum(map(len, FRAMES[:count])) for count in range(len(FRAMES) + 1)]
    for length in range(len(DATA) + 1):
        path.write_bytes(DATA[:length])
        records = read_journal(path)
        whole = sum(end <= length for end in ends) - 1
        assert records == [record for frame_ in WRITTEN[:whole] for record in frame_]
        check(records)
        assert path.stat().st_size == ends[whole]


def test_a_flipped_bit_is_reported_with_its_place(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    refusals: list[str] = []
    last = len(DATA) - len(FRAMES[-1])
    for place in range(len(DATA)):
        changed = bytearray(DATA)
        changed[place] ^= 1 << place % 8
        path.write_bytes(changed)
        begin = max(end for end in _begins() if end <= place)
        if place < last:
            with pytest.raises(JournalUnusable, match=f"in the frame at byte {begin}"):
                read_journal(path)
            assert path.read_bytes() == changed
            continue
        try:  # A damaged last frame may look like an interrupted write.
            check(read_journal(path))
        except JournalUnusable as error:
            refusals.append(str(error))
    assert all(f"in the frame at byte {last}" in refusal for refusal in refusals)
    assert len(refusals) > len(FRAMES[-1]) // 2


def _begins() -> list[int]:
    return [sum(map(len, FRAMES[:count])) for count in range(len(FRAMES))]
