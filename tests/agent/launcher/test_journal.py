"""The launcher's journal after cuts and damage at any byte."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.whole_agent import INCOMPATIBLE_JOURNAL
from tests.harness.launcher.rig import launch_id
from trimast.agent.launcher.journal import (
    NAME,
    Journal,
    LaunchForgotten,
    ended_record,
    marked_record,
    started_record,
)
from trimast.agent.launcher.journal_format import JournalVersionError, frame
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import LaunchPhase
from trimast.model.ids import LaunchId

FIRST = Launch(launch_id("first"), LaunchPhase.RUNNING, 11, 1, "boot", "/box")
SECOND = Launch(launch_id("second"), LaunchPhase.RUNNING, 12, 2, "boot", "/box")


def end(launch: Launch, phase: LaunchPhase = LaunchPhase.ENDED, **more: object) -> Launch:
    return replace(launch, phase=phase, **more)


def written(directory: Path) -> bytes:
    """Four frames of one record each, and one of two."""
    journal = Journal(str(directory))
    journal.append([started_record(FIRST)])
    journal.append([started_record(SECOND)])
    journal.append([marked_record(replace(FIRST, mark="by_order"))])
    journal.append(
        [
            ended_record(end(FIRST, exit_code=3)),
            ended_record(Launch(launch_id("third"), LaunchPhase.FAILED, reason="no such")),
        ]
    )
    journal.append([LaunchForgotten(launch_id("third"))])
    journal.sync_exits()
    journal.close()
    return (directory / NAME).read_bytes()


def read(directory: Path) -> tuple[dict[LaunchId, Launch], list[str]]:
    journal = Journal(str(directory))
    journal.close()
    return journal.launches, journal.damage


WHOLE = {FIRST.name: end(FIRST, exit_code=3, mark="by_order"), SECOND.name: SECOND}


def test_records_are_read_as_they_were_written(tmp_path: Path) -> None:
    written(tmp_path)
    assert read(tmp_path) == (WHOLE, [])


def test_the_journal_is_compacted(tmp_path: Path) -> None:
    written(tmp_path)
    journal = Journal(str(tmp_path), bytes_max=10)
    for number in range(50):
        journal.append(
            [
                ended_record(
                    Launch(launch_id(f"n{number}"), LaunchPhase.VANISHED, reason="launcher_died")
                )
            ]
        )
        journal.append([LaunchForgotten(launch_id(f"n{number}"))])
        journal.shrink(journal.launches)
    journal.close()
    assert (tmp_path / NAME).stat().st_size < 1000
    assert read(tmp_path) == (WHOLE, [])


def test_a_cut_at_any_byte_restores_an_earlier_state(tmp_path: Path) -> None:
    data = written(tmp_path)
    moments: list[dict[LaunchId, Launch]] = []
    for length in range(len(data) + 1):
        (tmp_path / NAME).write_bytes(data[:length])
        launches, damage = read(tmp_path)
        assert damage == []
        assert launches == WHOLE or set(launches) <= {*WHOLE, launch_id("third")}
        if launches not in moments:
            moments.append(launches)
        # Later records can be written after the cut.
        journal = Journal(str(tmp_path))
        journal.append(
            [started_record(Launch(launch_id("next"), LaunchPhase.RUNNING, 13, 3, "boot", ""))]
        )
        journal.close()
        assert read(tmp_path)[0].keys() == launches.keys() | {launch_id("next")}
    assert moments[-1] == WHOLE
    assert len(moments) == 6


@pytest.mark.long
def test_a_flipped_bit_costs_one_frame_and_is_reported(tmp_path: Path) -> None:
    data = written(tmp_path)
    for place in range(len(data)):
        changed = bytearray(data)
        changed[place] ^= 1 << place % 8
        directory = tmp_path / str(place)
        directory.mkdir()
        (directory / NAME).write_bytes(changed)
        launches, damage = read(directory)
        last_frame = place >= data.rindex(b"TF1 ")
        if damage == []:
            # Only a changed length in the last frame looks like an interrupted write.
            assert last_frame
            continue
        [where] = damage
        aside = where.partition(" at byte ")[0]
        assert Path(aside).read_bytes() == changed
        assert launches != WHOLE or place >= data.rindex(b"TF1 ", 0, data.rindex(b"TF1 "))
        assert launches.keys() <= {*WHOLE, launch_id("third")}
        # The journal now consists of the sound records, without damage.
        assert read(directory) == (launches, [])


@pytest.mark.parametrize(
    "payload",
    [
        b"[[]]",
        b'[["what","x"]]',
        b'[["LaunchStarted",[["f","x"],1],1]]',
        b'[["LaunchEnded",[["f","x"],1],"odd",0,0,"",[]]]',
        b'[["LaunchEnded",[["f","x"],1],"running",0,0,"",[]]]',
        b"3",
    ],
)
def test_a_complete_frame_with_invalid_records_is_reported(tmp_path: Path, payload: bytes) -> None:
    data = written(tmp_path)
    (tmp_path / NAME).write_bytes(data + frame(payload))
    _launches, damage = read(tmp_path)
    assert damage == [f"{tmp_path / NAME}.damaged-1 at byte {len(data)}"]


def test_a_journal_of_another_format_is_refused_and_left_unchanged(tmp_path: Path) -> None:
    data = INCOMPATIBLE_JOURNAL.read_bytes()
    (tmp_path / NAME).write_bytes(data)
    with pytest.raises(JournalVersionError, match="has format TJ1"):
        Journal(str(tmp_path))
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [data]
