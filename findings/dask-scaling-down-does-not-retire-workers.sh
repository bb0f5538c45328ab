#!/usr/bin/env bash
# distributed 2026.11.0: `LocalCluster.scale` closes surplus workers without moving their data.
#
# `SpecCluster` calls `retire_workers(workers=...)` first, but passes the names of the workers where addresses are
# expected, so nothing is retired. `Client.retire_workers` with an address does move the data. Seen:
#
#     retire_workers: 2 of 2 values are left
#     scale: 1 of 2 values are left
#
# Fails if it behaves in another way. Needs Python 3.11 or later.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv venv
venv/bin/pip install -q --disable-pip-version-check distributed==2026.11.0
venv/bin/python - <<'PYTHON'
import logging
import time

from distributed import Client, LocalCluster

options = {"processes": False, "dashboard_address": None, "silence_logs": logging.CRITICAL}
for method, expected in (("retire_workers", 2), ("scale", 1)):
    with LocalCluster(n_workers=2, **options) as cluster, Client(cluster) as client:
        addresses = list(cluster.scheduler.workers)
        values = [client.scatter(address, workers=[address]) for address in addresses]
        if method == "scale":
            cluster.scale(1)
        else:
            client.retire_workers(addresses[:1])
        while len(cluster.scheduler.workers) > 1:
            time.sleep(0.1)
        left = sum(len(keys) for keys in client.has_what().values())
        print(f"{method}: {left} of 2 values are left")
        assert left == expected
PYTHON
echo "As found: scaling down loses the data of the closed worker."
