"""Clients read the leader, and are notified once when another one leads."""

import pytest

from tests.trimast.edge.zookeeper.requests import read, request, set_watches
from trimast.edge.zookeeper import wire
from trimast.edge.zookeeper.nodes import GROUP, nodes_for
from trimast.edge.zookeeper.session import WATCHES_MAX, Error, Event, Request, Session
from trimast.edge.zookeeper.wire import BadRequest, RequestReader

FIRST, SECOND = nodes_for(1, b"one"), nodes_for(2, b"two")
LEADER, NEXT = f"{GROUP}/json.info_0000000001", f"{GROUP}/json.info_0000000002"


def answer(session: Session, sent: bytes) -> tuple[int, RequestReader]:
    """The error, and the rest of the reply."""
    [reply] = session.answer(sent, FIRST)
    reading = RequestReader(reply)
    assert (reading.int32(), reading.int64()) == (1, FIRST.epoch)
    return reading.int32(), reading


def test_a_client_finds_the_leader() -> None:
    session = Session()
    error, reply = answer(session, read(Request.GET_CHILDREN, GROUP))
    assert (error, reply.texts()) == (Error.NONE, ["json.info_0000000001"])
    error, reply = answer(session, read(Request.GET_DATA, LEADER))
    assert (error, reply.buffer()) == (Error.NONE, b"one")
    assert answer(session, read(Request.EXISTS, GROUP))[0] == Error.NONE
    assert answer(session, read(Request.EXISTS, NEXT))[0] == Error.NO_NODE


@pytest.mark.parametrize(
    ("kind", "error"),
    [
        (Request.CREATE, Error.NOT_READ_ONLY),
        (Request.SET_DATA, Error.NOT_READ_ONLY),
        (14, Error.UNIMPLEMENTED),
        (Request.PING, Error.NONE),
        (Request.AUTHENTICATE, Error.NONE),
    ],
)
def test_only_reading_is_possible(kind: int, error: Error) -> None:
    assert answer(Session(), request(kind))[0] == error


def test_a_watch_reports_the_next_leader_once() -> None:
    session = Session()
    answer(session, read(Request.GET_CHILDREN_2, GROUP, watch=True))
    answer(session, read(Request.GET_DATA, LEADER, watch=True))
    answer(session, read(Request.EXISTS, NEXT, watch=True))
    assert session.changed(FIRST, SECOND) == [
        wire.event(Event.DELETED, LEADER),
        wire.event(Event.CREATED, NEXT),
        wire.event(Event.CHILDREN_CHANGED, GROUP),
    ]
    assert session.changed(SECOND, FIRST) == []


def test_nothing_is_reported_to_clients_that_do_not_watch() -> None:
    session = Session()
    answer(session, read(Request.GET_CHILDREN, GROUP))
    answer(session, read(Request.GET_DATA, NEXT, watch=True))  # There is none, so no watch.
    assert session.changed(FIRST, SECOND) == []


def test_a_client_that_was_away_learns_what_it_has_missed() -> None:
    session = Session()
    missed = session.answer(set_watches(1, [LEADER], [NEXT], [GROUP]), SECOND)
    assert missed[:-1] == [
        wire.event(Event.DELETED, LEADER),
        wire.event(Event.CREATED, NEXT),
        wire.event(Event.CHILDREN_CHANGED, GROUP),
    ]
    assert session.changed(SECOND, FIRST) == []


def test_a_client_that_has_missed_nothing_keeps_its_watches() -> None:
    session = Session()
    assert len(session.answer(set_watches(1, [LEADER], [NEXT], [GROUP]), FIRST)) == 1
    assert len(session.changed(FIRST, SECOND)) == 3


def test_watches_are_limited() -> None:
    session = Session()
    for number in range(WATCHES_MAX):
        answer(session, read(Request.EXISTS, f"/{number}", watch=True))
    with pytest.raises(BadRequest, match="more than 100 watches"):
        answer(session, read(Request.EXISTS, "/more", watch=True))


@pytest.mark.parametrize(
    "sent",
    [b"", b"\0\0\0\1", read(Request.EXISTS, GROUP)[:-1], request(Request.SYNC, b"\0\0\0\1\xff")],
)
def test_a_broken_request_is_refused(sent: bytes) -> None:
    with pytest.raises(BadRequest):
        Session().answer(sent, FIRST)
