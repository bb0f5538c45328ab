"""Replaces the outdated Pods of the StatefulSets in the arguments, one at a time.

It uses evictions, so the PodDisruptionBudget refuses to stop a master while another one is down.
"""

import json
import logging
import os
import ssl
import sys
import time
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
NOT_FOUND, BUDGET_EXHAUSTED = 404, 429
DNS_CACHE_S = 35
"""The usual lifetime of a record in the cluster's DNS, and some time for agents to reconnect."""
log = logging.getLogger()


def request(group: str, path: str, body: object = None) -> Any:
    """Return the response of the API server, or None if the request should be repeated later."""
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
    server = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    namespace, token = ((ACCOUNT / name).read_text() for name in ("namespace", "token"))
    call = Request(
        f"https://{server}/{group}/namespaces/{namespace}/{path}",
        None if body is None else json.dumps(body).encode(),
        {"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
    )
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    # Python's default refuses the authorities of some Kubernetes distributions.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    try:
        with urlopen(call, timeout=30, context=context) as response:
            return json.load(response)
    except HTTPError as error:
        if error.code not in {NOT_FOUND, BUDGET_EXHAUSTED}:
            raise
        log.info("waiting: %s", error.read().decode())
        return None


def inspect(name: str) -> tuple[bool, bool]:
    """Return whether the Pod of a StatefulSet is outdated, and whether it is ready."""
    while True:
        owner = request("apis/apps/v1", f"statefulsets/{name}")
        pod = request("api/v1", f"pods/{name}-0")
        if (
            owner
            and pod
            and owner["status"].get("observedGeneration") == owner["metadata"]["generation"]
            and "deletionTimestamp" not in pod["metadata"]
        ):
            revision = pod["metadata"]["labels"]["controller-revision-hash"]
            conditions = {
                each["type"]: each["status"] for each in pod["status"].get("conditions", ())
            }
            return revision != owner["status"]["updateRevision"], conditions.get("Ready") == "True"
        time.sleep(1)


def is_headless(name: str) -> bool:
    """Return whether a master gets a new address with each Pod."""
    service = request("api/v1", f"services/{name}")
    return service is None or service["spec"].get("clusterIP") == "None"


def evict(name: str) -> None:
    log.info("evicting %s-0", name)
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": f"{name}-0"}}
    request("api/v1", f"pods/{name}-0/eviction", eviction)


def main(names: list[str], *, is_installation: bool) -> None:
    """Return when all Pods are up to date and ready.

    An upgrade that evicts no Pod does not wait: its new masters need an operator to join them.
    """
    must_be_ready = is_installation
    # A new Pod may lead after the next eviction, so agents must know its address by then.
    pause_s = DNS_CACHE_S if any(map(is_headless, names)) else 0
    ready_since_s: float | None = None
    while True:
        states = {name: inspect(name) for name in names}
        outdated = [name for name, (is_outdated, _) in states.items() if is_outdated]
        unready = [name for name, (_, is_ready) in states.items() if not is_ready]
        if not outdated and not (must_be_ready and unready):
            return
        if unready:
            log.info("waiting for masters that are not ready: %s", ", ".join(unready))
            ready_since_s = None
            # Masters that a failed upgrade has broken add nothing to the quorum, and go together.
            due = [name for name in outdated if name in unready]
        else:
            if ready_since_s is None:
                ready_since_s = time.monotonic()
            due = outdated[:1]
            if time.monotonic() < ready_since_s + pause_s:
                log.info("waiting for DNS caches, because a master has a headless Service")
                due = []
        for name in due:
            evict(name)
            must_be_ready = True
            ready_since_s = None
        time.sleep(2)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    main(sys.argv[1:], is_installation=os.environ["IS_INSTALLATION"] == "true")
