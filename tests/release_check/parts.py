"""The parts of the release check. Each is one call of `make`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from tests.harness.releases import FIRST_RELEASE_COMMIT, RELEASES
from tests.pythons import VERSIONS
from tests.soak import WORKLOADS

CHECKERS: Final = ("incident", "same_environment", "greedy_user", "theft", "two_years")
"""The long tests that check a whole promise. Each is a part, so that the table names it."""
SOAK_MINUTES: Final = 10
CONSISTENCY_MINUTES: Final = 60
"""The soak of this workload is longer, so that it meets every pair of faults."""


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
    """Return parts that run each test of the suite exactly once.

    Each keyword gets the tests that match it and no earlier keyword, as in `pytest -k`. All other
    tests are divided into shards.
    """
    selections: dict[str, dict[str, str]] = {}
    exclusions: list[str] = []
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
    soak_minutes = dict.fromkeys(WORKLOADS, SOAK_MINUTES)
    soak_minutes["consistency"] = CONSISTENCY_MINUTES
    began_with_1_0 = {"FROM": RELEASES["1.2.0"], "BEGAN_WITH": FIRST_RELEASE_COMMIT}
    return [
        Part("test", "test"),
        Part("rest", "test-rest"),
        Part("docs", "docs"),
        *(
            Part(f"upgrade-{release.removesuffix('.0')}", "test-upgrade", {"FROM": commit})
            for release, commit in RELEASES.items()
        ),
        Part("upgrade-1.0-1.2", "test-upgrade", began_with_1_0),
        Part("parsers", "fuzz"),
        Part("fuzz-api", "fuzz-api"),
        Part("mesos", "test-mesos"),
        Part("containers", "test-containers"),
        Part("cgroups-v2", "test-cgroups-v2"),
        *split(Part("long", "test-long"), keywords=CHECKERS, shards=10),
        *_list_machine_parts(),
        *split(Part("kubernetes", "test-kubernetes"), keywords=["upgrade"], shards=1),
        *(Part(f"pythons-{version}", "test-pythons", {"ONLY": version}) for version in VERSIONS),
        *(
            Part(f"soak-{workload}", "soak", {"ONLY": workload, "MINUTES": str(minutes)})
            for workload, minutes in soak_minutes.items()
        ),
        Part("notebook", "test-notebook"),
        Part("torch", "test-torch"),
    ]


def _list_machine_parts() -> list[Part]:
    suite = Part("machines", "test-machines", {"EXACT": "1"})
    random_faults, *parts = split(suite, keywords=["random", "upgrade", "turnover"], shards=2)
    # The 200 faults of `make test-machines` take an hour. Each of these runs draws another seed.
    variables = {**random_faults.variables, "FAULTS": "50"}
    parts += [Part(f"{random_faults.name}-{run}", suite.target, variables) for run in (1, 2, 3, 4)]
    return parts
