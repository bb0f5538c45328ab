"""The functions for engines, and the import of the Dask adapter."""

import importlib
import sys

import pytest

from trimast.jobs import find_own_address


def test_the_own_address_is_that_of_the_route_to_the_masters() -> None:
    assert find_own_address("127.0.0.1:1") == "127.0.0.1"


def test_the_dask_adapter_names_its_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "distributed", None)
    monkeypatch.delitem(sys.modules, "trimast.dask", raising=False)
    with pytest.raises(ImportError, match=r"pip install 'trimast\[dask\]'"):
        importlib.import_module("trimast.dask")
