"""The size of a job counts all texts, also many small ones."""

from trimast.master.registry.jobs.records import size_of_info
from trimast.model.jobs.parser import job_from_fields


def size(**more: object) -> int:
    return size_of_info(job_from_fields({"name": "a", "command": "x", **more}))


def test_all_texts_count() -> None:
    least = size()
    assert 0 < least < 1_000
    assert size(items=[""] * 10_000) - least == 560_000 + 40 * 9_999
    assert size(items=["x" * 1_000] * 10) - least == 10_560 + 40 * 9
    assert size(items=["\u00fc" * 1_000] * 10) - least == 40_560 + 40 * 9
    assert size(labels={"a": "x" * 5_000}) - least >= 5_000
    assert size(env={"A": "x" * 5_000}) - least >= 5_000
