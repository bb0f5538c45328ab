"""PostgreSQL and a web application run from deploy/services/, through updates and faults."""

import itertools
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.client import HTTPException
from pathlib import Path
from typing import Final

import pytest

from deploy.release import ROOT
from tests.harness.machines.cluster import MachineCluster
from tests.harness.machines.images import (
    ImageRegistry,
    add_podman_agent,
    enable_dns,
    fetch,
    find_addresses,
    image_registry,
)

DATABASE: Final = """
export PGDATA=/var/lib/postgresql/data
if [ ! -e $PGDATA/PG_VERSION ]; then
    initdb --pwfile=<(echo "$POSTGRES_PASSWORD")
    echo 'host all all all scram-sha-256' >> $PGDATA/pg_hba.conf
    echo 'create table notes (number int)' | postgres --single postgres
    sync $PGDATA/pg_hba.conf
fi
exec postgres -h 0.0.0.0 -k /tmp -c jit=off
"""
APPLICATION: Final = """
mkdir -p /www/cgi-bin
echo $RELEASE > /www/ready
cat > /www/cgi-bin/notes <<'END'
#!/bin/sh
query="select number from notes"
[ -z "$QUERY_STRING" ] || query="insert into notes values ($QUERY_STRING)"
printf 'Content-Type: text/plain\\r\\n\\r\\n'
PGCONNECT_TIMEOUT=5 psql -Atc "$query" 2>&1
END
chmod +x /www/cgi-bin/notes
trap 'kill $!; while busybox pidof notes; do sleep 0.1; done; sleep 0.1; exit 0' TERM
setpriv --reuid www-data --regid www-data --clear-groups busybox httpd -f -p 80 -h /www &
wait
"""
"""Starts as root, writes to its root file system, and serves port 80 as another user.

After SIGTERM, it finishes its requests, as docs/guides/services.md asks.
"""
BAD_UPDATES: Final[dict[int, tuple[str, tuple[str, ...]]]] = {
    3: ("exit 1", ()),
    7: ("no-such-program", ()),
    11: ("exec sleep infinity", ("--update-progress-deadline", "15s", "--kill-grace", "1s")),
    15: (APPLICATION, ("--cpus", "20", "--update-progress-deadline", "15s")),
    19: (APPLICATION, ("--image", "localhost/misspelled")),
}
UPDATES_WITH_FAILOVER: Final = (2, 7, 14)
REQUEST_INTERVAL_S: Final = 0.25


class Writer:
    """Inserts numbers through the application, and repeats no request."""

    def __init__(self, cluster: MachineCluster) -> None:
        self.committed: list[int] = []
        self.failures: list[str] = []
        self.slowest_s = 0.0
        self._cluster = cluster
        self._numbers = itertools.count()

    @contextmanager
    def writing(self) -> Iterator[None]:
        stop = threading.Event()
        with ThreadPoolExecutor(1) as threads:
            work = threads.submit(self._write_until, stop)
            try:
                yield
            finally:
                stop.set()
                work.result()

    def wait_for_commits(self) -> None:
        wanted = len(self.committed) + 5
        self._cluster.wait_until(lambda: len(self.committed) >= wanted, "rows are written", 180)

    def _write_until(self, stop: threading.Event) -> None:
        while not stop.wait(REQUEST_INTERVAL_S):
            number = next(self._numbers)
            started_s = time.monotonic()
            response = self._insert(number)
            self.slowest_s = max(self.slowest_s, time.monotonic() - started_s)
            if response == "INSERT 0 1":
                self.committed.append(number)
            else:
                self.failures.append(response)

    def _insert(self, number: int) -> str:
        addresses = find_addresses(self._cluster)
        if not addresses:
            return "the application has no address"
        try:
            return fetch(addresses[number % len(addresses)], f"/cgi-bin/notes?{number}")
        except (OSError, HTTPException) as error:
            return repr(error)


def submit(cluster: MachineCluster, name: str, image: str, *options: str) -> None:
    outcome = cluster.command(
        *("submit", "--image", image, "--constraint", f"tier={name}"),
        *("--update-min-healthy-time", "2s", *options),
        str(ROOT / f"deploy/services/{name}.toml"),
    )
    assert outcome.code == 0, outcome.output


def release(cluster: MachineCluster, registry: ImageRegistry, number: int) -> None:
    """Push an image under the same tag, roll it out, and check which image then serves."""
    script, options = BAD_UPDATES.get(number, (APPLICATION, ()))
    image = registry.push("webapp", f"RELEASE={number}\n{script}", user="root")
    submit(cluster, "webapp", image, "--env", f"BUILD={number}", *options)
    if number in UPDATES_WITH_FAILOVER:
        cluster.leader().run("systemctl kill --signal=KILL trimast-master")
    outcome = cluster.command("job", "wait", "--rollout", "web")
    is_bad = number in BAD_UPDATES
    assert outcome.code == int(is_bad), f"update {number}: {outcome.output}"
    expected = number - 1 if is_bad else number

    def serves_expected() -> bool:
        served = [fetch(address, "/ready") for address in find_addresses(cluster)]
        return served == [str(expected)] * 2

    cluster.wait_until(serves_expected, f"both instances serve release {expected}")


@pytest.mark.timeout(1800)
def test_no_row_is_lost_and_no_update_fails_a_request(
    cluster: MachineCluster, podman_disk: Path, tmp_path: Path
) -> None:
    cluster.start(masters=3)
    enable_dns(cluster)
    with image_registry(cluster.bed, tmp_path) as registry:
        database = add_podman_agent(cluster, podman_disk, registry, tier="postgres")
        add_podman_agent(cluster, podman_disk, registry, tier="webapp")
        assert cluster.command("secret", "set", "DB_PASSWORD", stdin="marker-1234").code == 0
        submit(cluster, "postgres", registry.push("postgres", DATABASE, user="postgres"), "--wait")
        assert min(map(int, database.run("ps -o uid:12= -C postgres").split())) > 1_000_000_000
        # The restart after the power cut must not follow the tag.
        registry.push("postgres", "exit 1", user="postgres")
        release(cluster, registry, 0)

        writer = Writer(cluster)
        with writer.writing():
            for number in range(1, 21):
                release(cluster, registry, number)
                assert writer.failures == [], f"during update {number}"
                print(f"update {number}: {len(writer.committed)} rows, <= {writer.slowest_s:.1f} s")
            writer.wait_for_commits()
            database.cut_power()
            cluster.wait_until(lambda: bool(writer.failures), "the database is missed")
            booted_s = time.monotonic()
            database.boot()
            writer.wait_for_commits()
            print(f"writes have resumed {time.monotonic() - booted_s:.0f} s after the boot began")

        stored = fetch(find_addresses(cluster)[0], "/cgi-bin/notes")
        assert set(writer.committed) <= set(map(int, stored.split()))
        print(f"{len(writer.committed)} rows; {len(writer.failures)} failures in the power cut")
