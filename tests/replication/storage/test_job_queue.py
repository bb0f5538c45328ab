"""Jobs run one at a time."""

from collections.abc import Iterator

from trimast.replication.storage.job_queue import Job, JobQueue


def test_the_next_job_begins_when_the_one_before_has_finished() -> None:
    ended: list[object] = []

    def job(name: str) -> Job:
        def steps() -> Iterator[None]:
            yield

        return Job(name, steps(), lambda: ended.append(name), ended.append)

    bench, error = JobQueue(), OSError("full")
    bench.add(job("first"))
    bench.add(job("second"))
    first = bench.take()
    assert first is not None
    assert bench.take() is None
    bench.finish(first, None)
    second = bench.take()
    assert second is not None
    bench.finish(second, error)
    assert bench.take() is None
    assert ended == ["first", error]
