import pytest

from trimast.agent.environments.failures import check_index, check_space, summarize
from trimast.agent.sandbox.fetcher.settings import NoSpace, Unavailable

FETCH = "Using Python\nerror: Failed to fetch: https://me:marker@index:8443/simple/a/\n  cause: "


@pytest.mark.parametrize("cause", ["error sending request", "HTTP status server error (502)"])
def test_an_outage_names_the_index_without_its_credentials(cause: str) -> None:
    with pytest.raises(Unavailable, match="the package index index:8443 cannot be reached"):
        check_index(FETCH + cause)


@pytest.mark.parametrize(
    "output",
    [
        FETCH + "error sending request\n  cause: invalid peer certificate: UnknownIssuer",
        FETCH + "HTTP status client error (403 Forbidden)",
        "error: Failed to build `a==1`\n\n[stderr]\nerror: connection reset",
        "",
    ],
)
def test_other_errors_are_no_reason_to_wait(output: str) -> None:
    check_index(output)
    check_space(output)


def test_a_full_disk_is_recognized() -> None:
    with pytest.raises(NoSpace):
        check_space(FETCH + "No space left on device (os error 28)")


def test_a_summary_has_the_error_and_its_causes() -> None:
    assert summarize("Using Python\nerror: a\n  cause: b\n\nhint: c") == "a: b"
