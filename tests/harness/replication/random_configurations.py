"""Draws configurations of a quorum at random."""

from string import ascii_lowercase, digits

from hypothesis import strategies as st

from tests.harness.random_strings import strings
from trimast.replication.config import PeerAddress
from trimast.replication.membership import Configuration, Member
from trimast.replication.storage.configuration_codec import MEMBERS_MAX, NOTE_CHARACTERS_MAX

numbers = st.integers(0, 2**62 - 1)
texts = strings(max_size=NOTE_CHARACTERS_MAX)
addresses = st.builds(PeerAddress, texts, st.integers(0, 65_535))
names = st.text(ascii_lowercase + digits, min_size=1, max_size=8)
groups = st.dictionaries(names, st.builds(Member, texts, addresses, texts), max_size=MEMBERS_MAX)
configurations = st.builds(Configuration, numbers, groups, groups, numbers, numbers)
