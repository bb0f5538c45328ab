"""Settings for all tests.

* hypothesis uses the same examples on every machine, however busy it is.
* `--tier` selects tests by the rule in `tests/tiers.py`.
* Workers begin with the tests that start clusters and mostly wait, beside those that compute.
* Tests do not depend on how they were started: a shell may ignore signals for a background job.
* Python keeps compiled files, even where the environment forbids it, as in many containers:
  processes start in 60% of the time.
* Processes do not load the machine's list of certificate authorities, which no test needs: that is
  a tenth of their start.
* Tests neither see nor change the logins of the user who runs them.
* The garbage collector cannot disturb the parsing of source code, and skips the collected tests.
* Ordinary users learn at the end which tests only root can run.
"""

import gc
import os
import re
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, find, settings, strategies
from structlog.dev import ConsoleRenderer, plain_traceback
from xdist import is_xdist_worker
from xdist.remote import Producer
from xdist.scheduler import EachScheduling, LoadScopeScheduling, Scheduling

from tests.harness.orphans import reap_orphans
from tests.harness.shards import Shard
from tests.harness.wheel import install_wheel
from tests.tiers import Tier, can_contain, find_tier
from trimast.jobs.variables import describes_machine, is_credential

settings.register_profile(
    "trimast", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("trimast")

# By default, rich draws each logged traceback with all its variables, which can take a second.
ConsoleRenderer.get_active().exception_formatter = plain_traceback

_OF_PROCESSES = (
    "tests/conformance/",
    "tests/incident/",
    "tests/integration/",
    "tests/test_main_uses.py",
)
"""Tests that start clusters of processes. In each directory they run one at a time, to save CPU."""
_LATER_THIRDS = ("tests/integration/test_[j-q]", "tests/integration/test_[r-z]")
"""That directory takes three times as long as all else, so it is divided among three workers."""
_NEEDS_PRIVILEGES = re.compile(r"Skipped: (only root|needs root|needs cgroups)")
_LONG_TIMEOUT_S = 600
_SHARD_PER_WORKER = "worker"
_LEFT_TO_TEST_ALL = """
Left to `make test-all`: formatting, lint and types, the largest simulations, most tests with real
processes, the conformance of the Mesos API, containers, the web UI and the packages. As root, it
installs Debian packages. `make test-rest` runs only what is left.
"""


class _ByFile(LoadScopeScheduling):  # type: ignore[misc]
    """Tests of a file share a worker, and so its caches. So do those of a directory with
    clusters.
    """

    def _split_scope(self, nodeid: str) -> str:
        scopes = (scope for scope in (*_LATER_THIRDS, *_OF_PROCESSES) if re.match(scope, nodeid))
        return next(scopes, nodeid.split("::")[0])


class _ByShard(EachScheduling):  # type: ignore[misc]
    """Each worker runs the shard that it has collected."""

    def schedule(self) -> None:
        # xdist would report the progress relative to the tests of one worker.
        session = self.config.pluginmanager.get_plugin("session")
        session.testscollected = sum(map(len, self.node2collection.values()))
        super().schedule()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> Scheduling:
    if config.getoption("--shard") == _SHARD_PER_WORKER:
        return _ByShard(config, log)
    return _ByFile(config, log)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes() -> None:
    """This runs only in the parent of the workers, which needs no exit codes."""
    reap_orphans()


@pytest.fixture(scope="session")
def installed_wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a virtual environment with the wheel of this checkout."""
    return install_wheel(tmp_path_factory)


@pytest.fixture(scope="session", autouse=True)
def no_logins(tmp_path_factory: pytest.TempPathFactory) -> None:
    os.environ["TRIMAST_CLUSTERS"] = str(tmp_path_factory.mktemp("logins"))


@pytest.fixture(scope="session", autouse=True)
def no_credentials() -> None:
    """Every submission would name the credentials of whoever runs the tests."""
    for name, value in list(os.environ.items()):
        if is_credential(name, value) and not describes_machine(name, value):
            del os.environ[name]


def pytest_configure() -> None:
    """Child processes inherit ignored signals, and tests send them these two."""
    for number, action in (
        (signal.SIGINT, signal.default_int_handler),
        (signal.SIGQUIT, signal.SIG_DFL),
    ):
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, action)
    # At the default priority, masters would raise theirs, and starve the tests of other workers.
    if os.getpriority(os.PRIO_PROCESS, 0) == 0:
        os.nice(1)
    # Before xdist starts its workers, which inherit the environment.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.dont_write_bytecode = False
    os.environ["SSL_CERT_FILE"] = os.devnull


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier",
        action="append",
        choices=list(map(str, Tier)),
        default=[],
        help="run only the tests of this tier; may be repeated",
    )
    parser.addoption(
        "--shard",
        help=f"run a share of the files, such as 2/10, or one share for each {_SHARD_PER_WORKER!r}",
    )
    parser.addoption(
        "--root-runs-too",
        action="store_true",
        help="count tests that need privileges as left to root, who runs them separately",
    )


def _selected_tiers(config: pytest.Config) -> set[Tier]:
    return set(map(Tier, config.getoption("--tier") or Tier))


def _selected_shard(config: pytest.Config) -> Shard:
    text = config.getoption("--shard") or "1/1"
    if text != _SHARD_PER_WORKER:
        return Shard.parse(text)
    if not hasattr(config, "workerinput"):
        return Shard(1, 1)
    index = int(config.workerinput["workerid"].removeprefix("gw"))
    return Shard(index + 1, config.workerinput["workercount"])


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Return None to collect a path, since False would override `--ignore`."""
    is_test_file = collection_path.match("test_*.py")
    if is_test_file and not _selected_shard(config).has_file(collection_path.name):
        return True
    path = os.path.relpath(collection_path, config.rootpath)
    if not any(can_contain(path, tier) for tier in _selected_tiers(config)):
        return True
    return None


def pytest_report_teststatus(
    report: pytest.TestReport, config: pytest.Config
) -> tuple[str, str, str] | None:
    """If root cannot run such a test either, root's own run reports the test as skipped."""
    lacks_privileges = report.skipped and _NEEDS_PRIVILEGES.search(str(report.longrepr))
    if lacks_privileges and config.getoption("--root-runs-too"):
        return "left to root", "r", "LEFT TO ROOT"
    return None


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    config = terminalreporter.config
    if os.geteuid() != 0 and not config.getoption("--root-runs-too"):
        _report_missing_privileges(terminalreporter)
    if _selected_tiers(config) == {Tier.SHORT}:
        terminalreporter.write_line(_LEFT_TO_TEST_ALL)


def _report_missing_privileges(terminalreporter: pytest.TerminalReporter) -> None:
    reasons = [
        found[1]
        for report in terminalreporter.getreports("skipped")
        if (found := re.search(r"only root (?:can|may) ([^'\"]*)", str(report.longrepr)))
    ]
    counted = ", ".join(f"{reason} ({count})" for reason, count in Counter(reasons).most_common())
    terminalreporter.write_line(
        f"You are not root. Skipped tests that need root to: {counted or 'none'}."
        f" Tasks of this user are limited by: {_isolation()}."
    )


def _isolation() -> str:
    """Determined in another process, because this one would be moved into a cgroup."""
    code = (
        "from trimast.agent.launcher.cgroups.detection import find_groups;"
        "groups = find_groups('trimast-test/probe'); groups.close();"
        "print(groups.kind if groups.kind != 'process' else 'nothing, because ' + groups.reason)"
    )
    found = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    return found.stdout.strip() or "unknown"


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Generator[None, object, object]:
    """Modules and tests live until the end, so searching them for garbage only causes pauses."""
    # At its first use, Hypothesis checks that something refers to its random number generator.
    # That check does not see frozen objects.
    find(strategies.none(), lambda _: True)
    gc.disable()
    try:
        return (yield)
    finally:
        # Not in every run: `make mutants` looks for functions among the unfrozen objects.
        if is_xdist_worker(session) or session.config.option.collectonly:
            gc.freeze()
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Give long tests more time by default, since a timeout must catch a hang, not a busy host."""
    has_timeout = item.get_closest_marker("timeout") or item.config.getoption("timeout") is not None
    if item.get_closest_marker("long") and not has_timeout:
        item.add_marker(pytest.mark.timeout(_LONG_TIMEOUT_S))


def _find_item_tier(item: pytest.Item) -> Tier:
    path = item.nodeid.partition("::")[0]
    return find_tier(path, {mark.name for mark in item.iter_markers()})


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tiers = _selected_tiers(config)
    items[:] = [item for item in items if _find_item_tier(item) in tiers]
    # pytest also collects the files of other shards, if they are arguments.
    shard = _selected_shard(config)
    items[:] = [item for item in items if shard.has_file(item.path.name)]
    # The largest scopes begin first, so that no worker is left with one of them at the end.
    first = (*_OF_PROCESSES, "tests/simulation/")
    items.sort(key=lambda item: not item.nodeid.startswith(first))
    items.sort(key=lambda item: not item.nodeid.startswith(_OF_PROCESSES))
