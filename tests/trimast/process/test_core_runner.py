"""The runner handles one event at a time, performs effects in order, and meets deadlines."""

import asyncio
from dataclasses import dataclass, field

from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.process.core_runner import CoreRunner

DAY_MS = 24 * 60 * 60 * 1000


@dataclass
class Diary:
    """A core that records every event with its time."""

    deadline_ms: int | None = None
    entries: list[tuple[str, int]] = field(default_factory=list)
    responses: dict[str, str] = field(default_factory=dict)
    runner: CoreRunner[str, tuple[str, int]] | None = None

    def handle(self, event: str, now_ms: int) -> list[tuple[str, int]]:
        if event == "deadline":
            self.deadline_ms = None
        return [(event, now_ms), (f"{event} again", now_ms)]

    def next_deadline_ms(self) -> int | None:
        return self.deadline_ms

    def write(self, entry: tuple[str, int]) -> None:
        if entry[0] in self.responses:
            assert self.runner is not None
            self.runner.submit(self.responses[entry[0]])
        self.entries.append(entry)


def now_ms() -> int:
    return round(asyncio.get_running_loop().time() * 1000)


def runner_for(diary: Diary) -> CoreRunner[str, tuple[str, int]]:
    diary.runner = CoreRunner(diary, perform=diary.write, now_ms=now_ms, deadline_passed="deadline")
    return diary.runner


def test_a_distant_deadline_is_met() -> None:
    diary = Diary(deadline_ms=DAY_MS)

    async def story() -> None:
        runner_for(diary).start()
        await asyncio.sleep(2 * DAY_MS / 1000)

    run_in_virtual_time(story())
    assert diary.entries == [("deadline", DAY_MS), ("deadline again", DAY_MS)]


def test_an_event_of_an_effect_waits_until_all_effects_are_performed() -> None:
    diary = Diary(responses={"first": "second"})

    async def story() -> None:
        runner_for(diary).submit("first")

    run_in_virtual_time(story())
    assert [event for event, _ in diary.entries] == [
        "first",
        "first again",
        "second",
        "second again",
    ]


def test_a_stopped_runner_has_no_deadline() -> None:
    diary = Diary(deadline_ms=1_000)

    async def story() -> None:
        runner = runner_for(diary)
        runner.start()
        runner.stop()
        await asyncio.sleep(10)

    run_in_virtual_time(story())
    assert diary.entries == []


def test_an_earlier_deadline_replaces_a_later_one() -> None:
    diary = Diary(deadline_ms=5_000)

    async def story() -> None:
        runner = runner_for(diary)
        runner.start()
        diary.deadline_ms = 1_000
        runner.submit("hurry")
        await asyncio.sleep(10)

    run_in_virtual_time(story())
    assert diary.entries[2] == ("deadline", 1_000)
