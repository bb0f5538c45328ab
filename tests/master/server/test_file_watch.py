"""A master says when it is running out of file descriptors, and only then."""

import errno
import os

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from trimast.master.server.file_watch import FileWatch, count_open_files
from trimast.net.server.open_files import share_open_files


@pytest.mark.parametrize(
    ("agents", "http", "files", "is_short"),
    [
        (15_000, 2_000, 17_100, False),
        (16_000, 0, 16_100, True),
        (10, 0, 17_400, True),
        (10, 0, None, True),
    ],
)
def test_a_shortage_is_logged_once_and_shown_until_it_ends(
    agents: int, http: int, files: int | None, is_short: bool
) -> None:
    def count_files() -> int:
        if files is None:
            raise OSError(errno.EMFILE, "Too many open files")
        return files

    registry = CollectorRegistry()
    shares = share_open_files(20_000, http_max=5_000, agents_max=20_000)
    watch = FileWatch(
        shares, registry, agents=lambda: agents, http=lambda: http, count_files=count_files
    )
    with capture_logs() as logs:
        watch.check()
        watch.check()
    assert ["LimitNOFILE" in each["remedy"] for each in logs] == [True] * is_short
    assert registry.get_sample_value("trimast_master_open_files_short") == is_short
    agents, files = 0, 50
    watch.check()
    assert registry.get_sample_value("trimast_master_open_files_short") == 0


def test_open_files_are_counted() -> None:
    assert count_open_files() == pytest.approx(len(os.listdir("/proc/self/fd")), abs=2)
