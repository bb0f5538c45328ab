"""`docs/reference/states.md` is up to date."""

from tests.states_page import PAGE, states_page


def test_the_page_shows_the_states_of_this_version() -> None:
    current = PAGE.read_text(encoding="utf-8")
    assert current == states_page(), "run python -m tests.states_page, and commit the result"
