"""The parts of the submitit and Hydra adapters that need neither package."""

import importlib
import sys
from pathlib import Path

import pytest

from trimast import jobs


@pytest.mark.parametrize(
    ("module", "needed", "extra"),
    [
        ("trimast.submitit", "submitit.core", "submitit"),
        ("trimast.plugins.hydra_plugins.trimast_launcher", "hydra.core.config_store", "hydra"),
    ],
)
def test_a_missing_extra_is_named(
    monkeypatch: pytest.MonkeyPatch, module: str, needed: str, extra: str
) -> None:
    monkeypatch.setitem(sys.modules, needed, None)
    with pytest.raises(ImportError, match=rf"pip install 'trimast\[{extra}\]'"):
        importlib.import_module(module)


def test_a_machine_has_a_cluster_once_one_is_named(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for name in ("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "TRIMAST_CLUSTERS"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in ("TRIMAST_MASTERS", "TRIMAST_CLUSTER", "TRIMAST_IDENTITY"):
        monkeypatch.delenv(name, raising=False)
    assert not jobs.has_cluster()
    monkeypatch.setenv("TRIMAST_CLUSTER", "misspelled")
    assert jobs.has_cluster()
