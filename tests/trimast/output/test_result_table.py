"""No value of a result is lost, or mistaken for another."""

import json

import pytest
from hypothesis import given, strategies

from trimast.output import result_table
from trimast.output.result_table import InstanceOutcome, ResultTable

OUTCOME = InstanceOutcome(0, {"rate": 0.5, "state": "ohio"}, attempt=0, duration_ms=1500, version=2)
CELLS = {"number": 0, "rate": 0.5, "parameter.state": "ohio"}
CELLS |= {"state": "done", "duration_s": 1.5, "version": 2}
WORDS = strategies.sampled_from(["result", "parameter", "state", "rate", "loss"])
NAMES = strategies.lists(WORDS, min_size=1, max_size=3).map(".".join)


@given(strategies.lists(strategies.sets(NAMES), max_size=4))
def test_each_name_has_one_column_of_its_own(files: list[set[str]]) -> None:
    table = ResultTable()
    for names in files:
        data = json.dumps({name: name for name in names}).encode()
        assert table.add(OUTCOME, "done", data) is None
        assert table.rows[-1].items() >= CELLS.items()
    cells = {(column, row[column]) for row in table.rows for column in row.keys() - CELLS.keys()}
    assert len(cells) == len(table.values) == len(set().union(*files))


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (b"", "not valid JSON"),
        (b'{"a": "\xff"}', "not valid JSON"),
        (b"[1]", "must contain an object"),
        (b'{"a.b": 1, "a": {"b": 2}}', "two values named 'a.b'"),
        (rb'{"a": [{"\ud800": 1}]}', "not valid Unicode"),
        (b'{"a": [[[[1]]]]}', "more than 3 levels"),
        (b'{"ab": {"c": 1}}', "more than 3 characters"),
        (b'{"a": 1, "b": 1, "c": 1, "d": 1}', "more than 3 different values"),
    ],
)
def test_a_malformed_file_contributes_nothing(
    data: bytes, problem: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for limit in ("DEPTH_MAX", "NAME_CHARS_MAX", "VALUES_MAX"):
        monkeypatch.setattr(result_table, limit, 3)
    table = ResultTable()
    assert problem in str(table.add(OUTCOME, "done", data))
    assert table.list_full_rows() == [CELLS]
