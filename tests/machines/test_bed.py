"""The faults of the test bed are real. Otherwise the other tests would prove nothing."""

import socket

import pytest

from tests.harness.machines.bed import Bed
from tests.harness.machines.guest import SHELL_PORT

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def test_a_reboot_keeps_all_data_and_a_power_cut_only_synced_data(bed: Bed) -> None:
    machine = bed.add_container()
    machine.boot()
    first_boot = machine.run(BOOT_ID)
    machine_id = machine.run("cat /etc/machine-id")
    machine.run("echo rebooted > /root/a")
    machine.reboot()
    assert machine.run(BOOT_ID) != first_boot
    machine.run("echo synced > /root/b; touch /root/c; sync -f /root; echo unsynced >> /root/c")
    machine.cut_power()
    machine.boot()
    assert machine.run("cat /root/a /root/b /root/c").split() == ["rebooted", "synced"]
    assert machine.run("cat /etc/machine-id") == machine_id


def test_a_power_cut_closes_no_connection_on_either_interface(bed: Bed) -> None:
    bed.add_network()
    machine = bed.add_container(networks=bed.networks)
    for network in bed.networks:
        machine.boot()
        address = (network.address(machine.number), SHELL_PORT)
        with socket.create_connection(address, timeout=1) as connection:
            machine.cut_power()
            with pytest.raises(TimeoutError):
                connection.recv(1)


def test_a_saved_disk_can_be_cloned_and_restored(bed: Bed) -> None:
    machine = bed.add_container()
    machine.boot()
    machine.run("echo old > /root/file")
    machine.shut_down()
    saved = machine.save_disk()
    machine.boot()
    machine.run("echo new > /root/file")
    clone = bed.add_container(saved)
    clone.boot()
    assert clone.run("cat /root/file; hostname").split() == ["old", clone.name]
    machine.shut_down()
    machine.restore_disk(saved)
    machine.boot()
    assert machine.run("cat /root/file") == "old"
