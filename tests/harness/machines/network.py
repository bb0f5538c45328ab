"""The networks of the test bed: bridges in the namespace of the test process."""

from dataclasses import dataclass

from tests.harness.machines.host import run


@dataclass(frozen=True, slots=True)
class Network:
    """The subnet 10.77.NUMBER.0/24, in which the test process is host 1."""

    number: int

    @property
    def bridge(self) -> str:
        return f"bridge{self.number}"

    def address(self, host: int) -> str:
        return f"10.77.{self.number}.{host}"

    def mac(self, host: int) -> str:
        """Return a fixed hardware address, so that ARP caches stay valid across a reboot."""
        return f"52:54:00:00:{self.number:02x}:{host:02x}"

    def port(self, host: int) -> str:
        """Return the name of the interface that connects a machine to the bridge."""
        return f"port{self.number}-{host}"

    def create(self) -> None:
        run("ip", "link", "add", self.bridge, "address", self.mac(1), "up", "type", "bridge")
        run("ip", "address", "add", f"{self.address(1)}/24", "dev", self.bridge)

    def destroy(self) -> None:
        run("ip", "link", "delete", self.bridge)

    def connect_namespace(self, host: int, namespace: str, interface: str) -> None:
        peer = ("peer", "name", interface, "address", self.mac(host), "netns", namespace)
        run(
            "ip", "link", "add", self.port(host), "master", self.bridge, "up", "type", "veth", *peer
        )
        run("ip", "-n", namespace, "address", "add", f"{self.address(host)}/24", "dev", interface)
        run("ip", "-n", namespace, "link", "set", interface, "up")

    def connect_tap(self, host: int) -> None:
        run("ip", "tuntap", "add", self.port(host), "mode", "tap")
        run("ip", "link", "set", self.port(host), "master", self.bridge, "up")

    def disconnect(self, host: int) -> None:
        run("ip", "link", "delete", self.port(host))
