"""An operator follows the guides on machines that share a NAT address and need an HTTP proxy."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN
from tests.harness.programs.s3_server import MOTO
from tests.incident.conditions import wait_until
from tests.incident.documents import section
from tests.incident.machines import NETWORK, SHARED, Machine, Network, needs_machines
from tests.incident.monitoring import Monitoring
from tests.incident.site import SETUP

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(20 * 60),
    pytest.mark.skipif(shutil.which("tinyproxy") is None, reason="needs tinyproxy"),
    *needs_machines,
]

STORE = "s3://bucket/backups"
S3_ENDPOINT = "http://s3.test:9000"
DOWNLOAD = "http://files.test:8000/greeting"
RESTORE = section("guides/backup-and-recovery", "Restore: all masters are lost")

# Only the proxy can resolve the names of the servers, which listen on its loopback interface.
GATEWAY = f"""
echo 127.0.0.1 localhost $(hostname) s3.test files.test >hosts
mount --bind hosts /etc/hosts
echo hello >greeting
python -m http.server --bind 127.0.0.1 8000 &>files.log &
S3_IGNORE_SUBDOMAIN_BUCKETNAME=true {MOTO} --port 9000 &>{SHARED}/s3.log &
echo Port 3128 >proxy.conf
tinyproxy -d -c proxy.conf &>{SHARED}/proxy.log &
"""
NAT = """
ip link add nat type veth peer name hypervisor
ip address add 10.0.2.15/24 dev nat
ip link set hypervisor up
ip link set nat up
ip route add default via 10.0.2.2
"""


class Company:
    """A private network with a proxy, behind which are a bucket and a web server."""

    def __init__(self, network: Network) -> None:
        assert MOTO.exists(), f"{MOTO} is missing; run: make test-long"
        self.network = network
        self._gateway = network.add_machine("gateway")
        self._gateway.read(GATEWAY)
        create = f"curl --fail -X PUT {S3_ENDPOINT}/bucket"
        wait_until(lambda: self._gateway.try_to_run(create).code == 0, "the bucket exists")

    def add_machine(self, name: str) -> Machine:
        machine = self.network.add_machine(name)
        machine.read(NAT)
        for variable in ("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"):
            machine.environment[variable] = f"http://{self._gateway.address}:3128"
        machine.environment |= {
            "AWS_ENDPOINT_URL": S3_ENDPOINT,
            "AWS_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": "key",
            "AWS_SECRET_ACCESS_KEY": "secret",
        }
        return machine

    def list_proxied_requests(self) -> list[str]:
        lines = (self.network.shared / "proxy.log").read_text().splitlines()
        return [line for line in lines if "Request (" in line]


@pytest.fixture
def company(tmp_path: Path, installed_wheel: Path) -> Iterator[Company]:
    with closing(Network(tmp_path, installed_wheel)) as network:
        yield Company(network)
        for machine in network.machines:
            machine.save_logs()


def join_all(servers: list[Machine], output_of_init: str) -> None:
    """Give each server a master and an agent. The first one has its master already."""
    for_masters, for_agents = TOKEN.findall(output_of_init)
    for server in servers[1:]:
        server.run(SETUP.command("join -", TOKEN=for_masters))
    for server in servers:
        server.run(SETUP.command("join -", TOKEN=for_agents))


def log_in(laptop: Machine, master: Machine, arguments: str) -> None:
    [token] = TOKEN.findall(master.run(f"trimast token user {arguments}").out)
    laptop.run(SETUP.command("login", TOKEN=token))


def send_backups_to_the_bucket(servers: list[Machine]) -> None:
    servers[0].run(f"trimast config set backup_store {STORE}")

    def status() -> str:
        return servers[0].try_to_run("trimast status").out

    wait_until(lambda: f"ago, {STORE}" in status(), "the bucket has a backup", status)


def wait_until_scraped(monitoring: Monitoring, servers: list[Machine]) -> None:
    targets = {f"{server.address}:{port}" for server in servers for port in (5050, 5051)}
    wait_until(lambda: monitoring.query("up == 1", "instance") == targets, "all are scraped")


def check_download(laptop: Machine) -> None:
    options = f"--cpus 0.1 --uri {DOWNLOAD} --results s3://bucket/results"
    # An upload that succeeds only after its read timeout takes longer than this.
    assert laptop.run(f"timeout 30 trimast run {options} -- cat greeting").out == "hello\n"


def test_a_cluster_is_deployed_scraped_drilled_lost_and_restored(company: Company) -> None:
    servers = [company.add_machine("server") for _ in range(3)]
    printed = servers[0].run(SETUP.command("init")).out
    [key] = RECOVERY_KEY.findall(printed)
    join_all(servers, printed)

    ann = company.add_machine("ann")
    bob = company.add_machine("bob")
    log_in(ann, servers[0], "ann --level admin")
    log_in(bob, servers[1], "bob --level developer")
    ann.run(section("guides/roles", "Restricting users to roles").command("--limit"))
    check_download(bob)

    monitoring = Monitoring(ann, company.network.shared)
    monitoring.configure()
    monitoring.start()
    wait_until_scraped(monitoring, servers)
    ann.run("trimast drill kill-leader --yes --times 3")
    bob.run("trimast submit --name sleeper --cpus 0.1 -- sleep 3600")
    send_backups_to_the_bucket(servers)
    ann.run("trimast status")

    for server in servers:
        server.power_off()
    ann.run("trimast status", code=3)
    monitoring.wait_for("TrimastNoLeader")

    servers = [company.add_machine("spare") for _ in range(3)]
    printed = servers[0].run(RESTORE.command("--restore", KEY=key, FILE=STORE)).out
    join_all(servers, printed)
    for laptop in (ann, bob):
        laptop.run(RESTORE.command("login --address", ADDRESS=servers[0].address))
    monitoring.configure()
    monitoring.reload()
    wait_until_scraped(monitoring, servers)
    assert "sleeper" in ann.run("trimast hold list").out
    ann.run("trimast hold release --yes")
    send_backups_to_the_bucket(servers)

    assert "16" in bob.run("trimast role list").out
    bob.run("trimast role set eng/bob --limit none", code=1)
    check_download(bob)
    assert "name one" in ann.run(f"echo {key} | trimast backup --check {STORE}", code=1).err
    requests = company.list_proxied_requests()
    assert requests
    assert not [request for request in requests if NETWORK in request]
