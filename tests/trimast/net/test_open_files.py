"""Masters raise their limit of open files as far as the system allows, and agents keep theirs."""

import resource
import subprocess
import sys

import pytest

from trimast.net.open_files import ConnectionShares, share_open_files

SCRIPT = """
import resource
resource.setrlimit(resource.RLIMIT_NOFILE, (100, 500))
from trimast.net.open_files import raise_open_files_limit
assert raise_open_files_limit() == 500
assert resource.getrlimit(resource.RLIMIT_NOFILE) == (500, 500)
assert raise_open_files_limit() == 500
"""
AGENT = """
import resource
resource.setrlimit(resource.RLIMIT_NOFILE, (400, 500))
from trimast.net.open_files import http_connections_max
assert http_connections_max() == 100
"""


def test_the_limit_of_open_files_is_raised_to_the_maximum() -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    assert hard == resource.RLIM_INFINITY or hard >= 500
    for script in (SCRIPT, AGENT):
        subprocess.run([sys.executable, "-c", script], check=True, timeout=30)


@pytest.mark.parametrize(
    ("open_files", "grpc", "http"),
    [
        (300, 150, 75),
        (20_000, 14_488, 5_000),
        (1_048_576, 1_043_064, 5_000),
        (resource.RLIM_INFINITY, 1_043_064, 5_000),
    ],
)
def test_each_port_gets_a_share_of_the_open_files(open_files: int, grpc: int, http: int) -> None:
    assert share_open_files(open_files, http_max=5_000) == ConnectionShares(grpc=grpc, http=http)
