"""The Job of the chart paces its evictions. `tests/kubernetes/` runs it on a real cluster."""

import runpy
from itertools import pairwise
from typing import Any

import pytest

from deploy.release import ROOT

NAMES = ["m1", "m2", "m3"]
START_S = 5
DNS_TTL_S = 30


class Kubernetes:
    """An API server and a clock. An evicted Pod is ready again after `START_S`."""

    def __init__(self, cluster_ip: str) -> None:
        self._cluster_ip = cluster_ip
        self._now_s = 0.0
        self.evicted_s: dict[str, float] = {}

    def monotonic(self) -> float:
        return self._now_s

    def sleep(self, duration_s: float) -> None:
        self._now_s += duration_s

    def request(self, _group: str, path: str, body: object = None) -> Any:
        kind, name = path.replace("-0", "").split("/")[:2]
        if body is not None:
            self.evicted_s[name] = self._now_s
            return {}
        if kind == "services":
            return {"spec": {"clusterIP": self._cluster_ip}}
        if kind == "statefulsets":
            status = {"observedGeneration": 2, "updateRevision": "new"}
            return {"metadata": {"generation": 2}, "status": status}
        is_new = name in self.evicted_s
        is_ready = not is_new or self._now_s >= self.evicted_s[name] + START_S
        return {
            "metadata": {"labels": {"controller-revision-hash": "new" if is_new else "old"}},
            "status": {"conditions": [{"type": "Ready", "status": str(is_ready)}]},
        }


@pytest.mark.parametrize(("cluster_ip", "waits"), [("None", True), ("10.96.0.7", False)])
def test_evictions_wait_for_dns_caches_only_with_headless_services(
    cluster_ip: str, waits: bool
) -> None:
    kubernetes = Kubernetes(cluster_ip)
    main = runpy.run_path(str(ROOT / "deploy/helm/trimast/files/rolling_update.py"))["main"]
    main.__globals__.update(request=kubernetes.request, time=kubernetes)
    main(NAMES, is_installation=False)
    assert list(kubernetes.evicted_s) == NAMES
    # An operator may have replaced a Pod just before the upgrade.
    for earlier_s, later_s in pairwise([-START_S, *kubernetes.evicted_s.values()]):
        assert (later_s >= earlier_s + START_S + DNS_TTL_S) is waits
