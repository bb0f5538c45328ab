"""Draws resources at random."""

from hypothesis import strategies as st

from tests.harness.random_strings import strings
from trimast.model.resource_kind import Kind, VolumeName
from trimast.model.resources import Resources

_names = st.sampled_from(["cpus", "mem", "disk", "gpus"])
_spans = st.tuples(st.integers(0, 60), st.integers(0, 20)).map(lambda s: (s[0], s[0] + s[1]))
amounts = st.builds(
    Resources.of,
    st.dictionaries(_names, st.integers(0, 5_000), max_size=3),
    st.dictionaries(st.just("ports"), st.lists(_spans, max_size=4), max_size=1),
    st.dictionaries(st.just("zones"), st.lists(st.sampled_from("abcd"), max_size=3), max_size=1),
)

texts = strings(min_size=1, max_size=8)
volumes = st.builds(VolumeName, texts, texts)
kinds = st.builds(
    Kind,
    st.sampled_from(["cpus", "disk", "ports"]),
    st.sampled_from(["db", "a/b", "x-y"]),
    strings(max_size=4),
    st.lists(st.tuples(texts, strings(max_size=4)), max_size=2).map(lambda x: tuple(sorted(x))),
    st.none() | volumes,
) | st.builds(Kind, st.sampled_from(["cpus", "disk", "ports"]))
