"""Values become messages with the same fields, and what one side lacks is an error at once."""

from dataclasses import dataclass
from enum import StrEnum

import pytest

from protos.trimast.v1 import registry_jobs_pb2 as pb
from trimast.edge.wire.message_map import Converter, MessageMap
from trimast.model.cron import Cron
from trimast.model.job_choices import Overlap, Strategy


class Why(StrEnum):
    LOST = "lost"


@dataclass(frozen=True)
class Stop:
    job: str
    numbers: tuple[int, ...]
    why: Why | None


@dataclass(frozen=True)
class Dated:
    cron: Cron
    strategy: Strategy = Strategy.PACK
    retries: int | None = None


DATED = MessageMap(
    Dated,
    pb.JobInfo,
    besides={each.name for each in pb.JobInfo.DESCRIPTOR.fields} - {"cron", "strategy", "retries"},
)


def test_values_come_back_as_they_were() -> None:
    stops = MessageMap(Stop, pb.StopInstances)
    for stop in (Stop("a", (1, 2), Why.LOST), Stop("", (), None)):
        assert stops.read(stops.write(stop)) == stop
    assert stops.write(Stop("a", (1,), Why.LOST)) == pb.StopInstances(
        job="a", numbers=[1], why="lost"
    )


def test_values_within_values_are_converted_alike() -> None:
    dated = Dated(Cron("@daily", "UTC", Overlap.ALLOW, 60_000), Strategy.SPREAD, retries=0)
    message = DATED.write(dated)
    assert (message.cron.overlap, message.strategy, message.retries) == (
        "allow",
        pb.JobInfo.SPREAD,
        0,
    )
    assert DATED.read(message) == dated


def test_a_number_that_may_be_absent_is_not_zero() -> None:
    assert not DATED.write(Dated(Cron("@daily", "UTC", Overlap.SKIP, 60_000))).HasField("retries")


def test_an_unknown_member_is_an_error() -> None:
    with pytest.raises(ValueError, match="never"):
        MessageMap(Stop, pb.StopInstances).read(pb.StopInstances(why="never"))


def test_fields_may_have_another_name_or_form() -> None:
    @dataclass(frozen=True)
    class Move:
        name: str
        numbers: tuple[int, ...]
        why: str

    loud = Converter(str.upper, str.lower)
    moves = MessageMap(Move, pb.StopInstances, {"why": loud}, renamed={"name": "job"})
    message = moves.write(Move("a", (), "lost"))
    assert (message.job, message.why) == ("a", "LOST")
    assert moves.read(message) == Move("a", (), "lost")


def test_both_sides_have_the_same_fields() -> None:
    with pytest.raises(TypeError, match=r"RunSchedule lacks Stop\.numbers"):
        MessageMap(Stop, pb.RunSchedule)
    with pytest.raises(TypeError, match="Stop lacks healthy_ms"):
        MessageMap(Stop, pb.JobUpdatePace, besides=("job", "numbers", "why", "max_parallel"))
