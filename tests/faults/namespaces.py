"""A private network for a test: one namespace for each node, and one for the switch and the clients."""

import os
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

from cortex.bench.cluster.local_node import LocalNode
from suites import skip_for_privilege

UNUSED_MAC = "02:00:00:00:00:01"
SUBNET = "10.84.84"


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True, capture_output=True, text=True)


class PrivateNetwork:
    """A network that has no link to the machine's own."""

    def __init__(self, stack: ExitStack, size: int) -> None:
        self.switch = f"cortex-{secrets.token_hex(4)}"
        self._spaces = {f"{SUBNET}.{n}": f"{self.switch}-{n}" for n in range(1, size + 1)}
        self._free = iter(self._spaces)
        for space in (self.switch, *self._spaces.values()):
            ip(f"netns add {space}")
            stack.callback(ip, f"netns delete {space}")
            ip(f"-n {space} link set lo up")
        ip(f"-n {self.switch} link add switch up type bridge")
        ip(f"-n {self.switch} address add {SUBNET}.254/24 dev switch")
        for number, (host, space) in enumerate(self._spaces.items()):
            ip(f"-n {self.switch} link add port{number} type veth peer name eth0 netns {space}")
            ip(f"-n {self.switch} link set port{number} master switch up")
            ip(f"-n {space} address add {host}/24 dev eth0")
            ip(f"-n {space} link set eth0 up")
            ip(f"netns exec {space} true")

    def attach(self, node: LocalNode) -> None:
        node.host = next(self._free)
        node.launcher = ("ip", "netns", "exec", self._spaces[node.host])

    @contextmanager
    def cut(self, node: LocalNode, others: list[LocalNode]) -> Iterator[None]:
        """Packets between the two sides vanish without an error, on open connections too. Clients reach both."""
        links = [pair for other in others for pair in ((node.host, other.host), (other.host, node.host))]
        for source, target in links:
            ip(f"-n {self._spaces[source]} neighbour replace {target} lladdr {UNUSED_MAC} dev eth0 nud permanent")
        yield
        for source, target in links:
            ip(f"-n {self._spaces[source]} neighbour delete {target} dev eth0")


def enter_namespace(namespace: IO[bytes]) -> None:
    """Move this thread, and the threads that it starts from now on."""
    os.setns(namespace, os.CLONE_NEWNET)


@contextmanager
def private_network(size: int) -> Iterator[PrivateNetwork]:
    """Run the block in the switch's namespace. Skip the test if namespaces are not permitted."""
    with ExitStack() as stack:
        try:
            network = PrivateNetwork(stack, size)
            original = stack.enter_context(Path("/proc/thread-self/ns/net").open("rb"))
            enter_namespace(stack.enter_context(Path("/var/run/netns", network.switch).open("rb")))
        except (OSError, subprocess.CalledProcessError) as error:
            skip_for_privilege(f"network namespaces need root and iproute2: {getattr(error, 'stderr', error)}")
        stack.callback(enter_namespace, original)
        yield network
