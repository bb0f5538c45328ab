"""Gives machines the services of a cloud: an image with cloud-init and SSH, user data, and DNS."""

import signal
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from deploy.release import ROOT
from tests.harness.conditions import eventually
from tests.harness.machines import cache
from tests.harness.machines.bed import Bed
from tests.harness.machines.host import mounted, run
from tests.harness.machines.machine import OUTSIDE, Machine
from trimast.auth.cluster_names import resolve_address

CLOUD_PACKAGES: Final = (
    *("cloud-init", "curl", "ansible-core", "openssh-server", "python3-apt", "sudo", "xz-utils"),
    *("dnsmasq-base", "nftables"),
)
MASTERS_NAME: Final = "masters.prod.test"
ZONE: Final = "north-1a"
_RESOLVER_SETTINGS: Final = "/etc/resolv.conf"
# The host configures the network, which has no mirror of Debian. The rest only saves time.
_CLOUD_SETTINGS: Final = """
datasource_list: [NoCloud]
network: {config: disabled}
apt: {preserve_sources_list: true}
locale: false
ssh_deletekeys: false
"""


def configure_image(root: Path, bed: Bed) -> None:
    """Adapt a disk with `CLOUD_PACKAGES` to the test bed."""
    (root / "etc/cloud/cloud.cfg.d/99-test.cfg").write_text(_CLOUD_SETTINGS)
    (root / "etc/apt/sources.list").write_text("")
    # A shared file system has the same path on the machines and on the workstation.
    (root / "etc/fstab").write_text(f"{OUTSIDE} {bed.outside} none bind\n")
    (root / "etc/resolv.conf").write_text(_format_resolver_settings(bed))


def _format_resolver_settings(bed: Bed) -> str:
    return f"nameserver {bed.networks[0].address(1)}\n"


def format_user_data(
    template: Path, package_url: str = "", package_sha256: str = "", join_options: str = ""
) -> str:
    """Return the cloud-init file of `deploy/`, filled in as docs/guides/templates.md says."""
    text = (ROOT / "deploy/cloud-init/user-data.yaml").read_text()
    text = text.replace("@PACKAGE_URL@", package_url)
    text = text.replace("@PACKAGE_SHA256@", package_sha256)
    text = text.replace("@JOIN_OPTIONS@", join_options)
    return text.replace("@TEMPLATE@", template.read_text().strip())


def set_user_data(machine: Machine, user_data: str) -> None:
    """Give a machine that is off the files of cloud-init's data source NoCloud."""
    with mounted(machine.disk) as root:
        seed = root / "var/lib/cloud/seed/nocloud"
        seed.mkdir(mode=0o700, parents=True)
        (seed / "meta-data").write_text(
            f"instance-id: {machine}\nlocal-hostname: {machine}\navailability_zone: {ZONE}\n"
        )
        (seed / "user-data").write_text(user_data)


def wait_until_joined(machine: Machine) -> None:
    """Wait until the user data has done its work. A failure shows its log."""
    machine.run("cloud-init status --wait --long")

    def has_joined() -> bool:
        return machine.try_run("test ! -e /etc/trimast/template").code == 0

    assert eventually(has_joined, 180, every_s=0.5), read_join_log(machine)


def read_join_log(machine: Machine) -> str:
    return machine.run("journalctl --unit trimast-join")


class NameServer:
    """The records of `MASTERS_NAME` in a running dnsmasq."""

    def __init__(self, process: subprocess.Popen[bytes], hosts: Path) -> None:
        self._process = process
        self._hosts = hosts

    def publish(self, masters: Iterable[Machine]) -> None:
        """Replace the records, and wait until they are served."""
        addresses = [machine.address for machine in masters]
        self._hosts.write_text("".join(f"{address} {MASTERS_NAME}\n" for address in addresses))
        self._process.send_signal(signal.SIGHUP)
        expected = {f"{address}:5050" for address in addresses}
        assert eventually(lambda: set(resolve_address(f"{MASTERS_NAME}:5050")) == expected)


@contextmanager
def name_server(bed: Bed) -> Iterator[NameServer]:
    """Run the DNS server of the machines and of the test process."""
    hosts = bed.directory / "hosts"
    hosts.write_text("127.0.0.1 ready.test\n")
    settings = bed.directory / "resolv.conf"
    settings.write_text(_format_resolver_settings(bed))
    system = cache.debian(*CLOUD_PACKAGES)
    libraries = system / "usr/lib/x86_64-linux-gnu"
    command = [
        *(f"{libraries}/ld-linux-x86-64.so.2", "--library-path", str(libraries)),
        *(f"{system}/usr/sbin/dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null"),
        *("--user=root", "--no-resolv", "--no-hosts", "--local=/#/", f"--addn-hosts={hosts}"),
    ]
    with ExitStack() as cleanup:
        process = cleanup.enter_context(subprocess.Popen(command))
        cleanup.callback(process.kill)
        # Only the mount namespace of this run sees the change.
        run("mount", "--bind", settings, _RESOLVER_SETTINGS)
        cleanup.callback(run, "umount", "--lazy", _RESOLVER_SETTINGS)
        assert eventually(lambda: bool(resolve_address("ready.test:1")))
        yield NameServer(process, hosts)
