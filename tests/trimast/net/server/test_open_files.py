"""Masters raise their limit of open files as far as the system allows, and agents keep theirs."""

import resource
import subprocess
import sys

import pytest

from trimast.net.server.open_files import OWN_FILES_MAX, share_open_files

SCRIPT = """
import resource
resource.setrlimit(resource.RLIMIT_NOFILE, (400, 500))
from trimast.net.server.open_files import http_connections_max, raise_open_files_limit
assert http_connections_max() == 100
resource.setrlimit(resource.RLIMIT_NOFILE, (100, 500))
assert raise_open_files_limit() == 500
assert resource.getrlimit(resource.RLIMIT_NOFILE) == (500, 500)
assert raise_open_files_limit() == 500
"""


def test_the_limit_of_open_files_is_raised_to_the_maximum() -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    assert hard == resource.RLIM_INFINITY or hard >= 500
    subprocess.run([sys.executable, "-c", SCRIPT], check=True, timeout=30)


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
    shares = share_open_files(open_files, http_max=5_000)
    assert (shares.grpc, shares.http) == (grpc, http)


@pytest.mark.parametrize("agents_max", [15_000, 20_000])
@pytest.mark.parametrize("other_max", [0, 2_500])
def test_15_000_agents_fit_into_20_000_files(agents_max: int, other_max: int) -> None:
    shares = share_open_files(20_000, http_max=5_000, agents_max=agents_max, other_max=other_max)
    assert shares.agents >= 15_000
    assert shares.grpc + shares.http + shares.other == 20_000 - OWN_FILES_MAX
