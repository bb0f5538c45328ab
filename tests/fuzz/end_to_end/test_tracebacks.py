"""Exceptions are found in logs, with their place in our code."""

from pathlib import Path

from tests.fuzz.end_to_end.tracebacks import Logs, tracebacks_in

LOG = """\
18:59:50.452Z info     job_submitted job=j
18:59:50.453Z critical core_failed what=DecisionRequested
    | Traceback (most recent call last):
    |   File "/opt/trimast/master/server/leadership.py", line 243, in _propose
    |     data = command_to_bytes(effect.command)
    |   File "/usr/lib/python3.11/json/decoder.py", line 353, in raw_decode
    |     obj, end = self.scan_once(s, idx)
    | UnicodeEncodeError: surrogates not allowed
18:59:50.454Z info     master_stopped
"""
REFUSAL = """\
18:59:50.453Z error    Error handling request
    | Traceback (most recent call last):
    | aiohttp.http_exceptions.LineTooLong: 400, message:
    |   Got more than 8190 bytes
"""


def test_a_traceback_has_its_event_and_the_innermost_line_of_ours() -> None:
    of_library, found = tracebacks_in(REFUSAL + LOG, "m1")
    assert of_library.place.startswith("aiohttp.http_exceptions.LineTooLong")
    assert found.place == "master/server/leadership.py:243 in _propose"
    assert found.text.startswith("m1: 18:59:50.453Z critical core_failed")
    assert found.text.endswith("UnicodeEncodeError: surrogates not allowed")


def test_each_part_of_a_log_is_read_once(tmp_path: Path) -> None:
    logs, file = Logs(tmp_path), tmp_path / "m1.log"
    file.write_text(LOG)
    assert len(logs.new_tracebacks()) == 1
    assert logs.new_tracebacks() == []
    with file.open("a") as more:
        more.write(LOG)
    assert len(logs.new_tracebacks()) == 1
