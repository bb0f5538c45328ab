"""A master shows and searches the output of all instances, and says what it has left out."""

from functools import partial

import pytest

from tests.harness.clients.job_output import EVE, get
from tests.harness.clients.served_cluster import ServedCluster
from trimast.master.api.results import log_routes
from trimast.master.api.results.log_routes import LogLine, select_lines


def test_a_search_ignores_case_and_colours_and_keeps_the_last_matches() -> None:
    text = "é error 1\nfine\n\x1b[31mErr\x1b[0mor 2\nerror 3"
    assert select_lines(text, 100, "ERROR", 2) == (
        [LogLine(116, "\x1b[31mErr\x1b[0mor 2"), LogLine(133, "error 3")],
        1,
    )
    [line], _ = select_lines(f"{'a' * 900}needle{'b' * 900}\n", 0, "needle", 1)
    assert (line.offset, line.text[0], line.text[-1], "needle" in line.text) == (0, "…", "…", True)


def test_logs_name_what_was_not_read(
    served: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_routes, "BATCH_SIZE", 3)
    monkeypatch.setattr(log_routes, "SEARCHED_BYTES", 100)
    served.core.submit(count=6)
    for number in range(4):
        early = "needle\n" + "x\n" * 100 if number == 2 else ""
        served.write(f"job.{number}.0", stdout=f"{early}line {number}\n")
    logs = partial(get, served, "/v1/jobs/job/logs")
    first = logs()
    assert [each["lines"][-1]["text"] for each in first.pop("outputs")] == [
        f"line {number}" for number in range(3)
    ]
    assert first == {"examined": 3, "earlier": 0, "remaining": 1, "waiting": 2, "next": 3}
    assert (logs(start=3)["earlier"], logs(start=3)["next"]) == (3, None)
    [partly] = logs(search="needle")["outputs"]
    assert (partly["number"], partly["lines"], partly["unread_bytes"]) == (2, [], 114)
    [whole] = logs(search="needle", instance=2, attempt=0)["outputs"]
    assert whole["lines"] == [{"offset": 0, "text": "needle"}]
    served.down.add(served.agent_of("job.0.0"))
    assert "cannot be reached" in logs(search="line", stream="stdout")["outputs"][0]["error"]
    served.caller = EVE
    assert logs()["code"] == logs(instance=0)["code"] == "denied"
