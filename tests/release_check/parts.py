"""The parts of the release check. Each is one call of `make`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from tests.harness.releases import FIRST_RELEASE_COMMIT, RELEASES
from tests.pythons import VERSIONS

PYTHONS: Final = (VERSIONS[0], VERSIONS[-1])
ENUMERATIONS: Final = "test_enumerated_faults"
"""The long tests that the check leaves to `make test-long`. CI and the soak run samples of them."""


@dataclass(frozen=True, slots=True)
class Part:
    name: str
    target: str
    variables: Mapping[str, str] = field(default_factory=dict)
    history_directory: str = "build/release-check"

    @property
    def command(self) -> list[str]:
        return ["make", self.target, *(f"{name}={text}" for name, text in self.variables.items())]

    def has_name(self, name: str) -> bool:
        """Return whether this is the name of the part or of a group, as `long` is for `long-3`."""
        return self.name == name or self.name.startswith(f"{name}-")


def split(suite: Part, *, keywords: Sequence[str], shards: int) -> list[Part]:
    """Return parts that run each test that the suite selects exactly once.

    Each keyword gets the tests that match it and no earlier keyword, as in `pytest -k`. All other
    tests are divided into shards.
    """
    selections: dict[str, dict[str, str]] = {}
    exclusions = [suite.variables["ONLY"]] if "ONLY" in suite.variables else []
    for keyword in keywords:
        selections[keyword] = {"ONLY": " and ".join([keyword, *exclusions])}
        exclusions.append(f"not {keyword}")
    for number in range(1, shards + 1):
        selections[str(number)] = {"ONLY": " and ".join(exclusions), "SHARD": f"{number}/{shards}"}
    return [
        Part(f"{suite.name}-{suffix}", suite.target, {**suite.variables, **selection})
        for suffix, selection in selections.items()
    ]


def list_parts() -> list[Part]:
    """Return the parts. Together, they should take at most four hours on two cores."""
    began_with_1_0 = {"FROM": RELEASES["1.2.0"], "BEGAN_WITH": FIRST_RELEASE_COMMIT}
    began_with_1_2 = {"FROM": RELEASES["2.0.0"], "BEGAN_WITH": RELEASES["1.2.0"]}
    long_tests = Part("long", "test-long", {"ONLY": f"not {ENUMERATIONS}"})
    machines = Part("machines", "test-machines", {"EXACT": "1", "FAULTS": "20"})
    return [
        Part("test", "test"),
        Part("rest", "test-rest"),
        Part("docs", "docs"),
        *(
            Part(f"upgrade-{release.removesuffix('.0')}", "test-upgrade", {"FROM": commit})
            for release, commit in RELEASES.items()
        ),
        Part("upgrade-1.0-1.2", "test-upgrade", began_with_1_0),
        Part("upgrade-1.2-2.0", "test-upgrade", began_with_1_2),
        Part("parsers", "fuzz", {"FUZZ_SECONDS": "5"}),
        Part("fuzz-api", "fuzz-api"),
        Part("mesos", "test-mesos"),
        Part("containers", "test-containers"),
        Part("cgroups-v2", "test-cgroups-v2"),
        *split(long_tests, keywords=["incident"], shards=6),
        *split(machines, keywords=["upgrade"], shards=2),
        *split(Part("kubernetes", "test-kubernetes"), keywords=["upgrade"], shards=1),
        Part("pythons", "test-pythons", {"ONLY": " ".join(PYTHONS)}),
        Part("soak", "soak", {"MINUTES": "7"}),
        Part("notebook", "test-notebook"),
        Part("torch", "test-torch"),
    ]
