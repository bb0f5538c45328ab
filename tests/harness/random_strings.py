"""Draws strings at random."""

from hypothesis import strategies as st

_CHARACTERS = st.characters(exclude_categories=["Cs"])
"""The characters that UTF-8 can encode, which are all but the surrogates."""


def strings(*, min_size: int = 0, max_size: int | None = None) -> st.SearchStrategy[str]:
    """Draw the same strings as `st.text`, which first encodes all of Unicode in a fresh clone."""
    return st.text(_CHARACTERS, min_size=min_size, max_size=max_size)
