"""HAProxy in front of a local cluster, with the configuration from the cluster guide."""

import dataclasses
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cortex.bench.cluster.local_node import LocalNode, reserve_port
from cortex.errors import Unavailable

# A copy of docs/haproxy.cfg, because the docs are not installed. A test compares the two.
CONFIG = Path(__file__).with_name("haproxy.cfg")

_KEYS_MAX = 200


def find_haproxy() -> str:
    program = shutil.which("haproxy")
    if program is None:
        raise Unavailable("cannot find haproxy on PATH: install it, for example with `apt install haproxy`")
    return program


@contextmanager
def start_balancer(nodes: Sequence[LocalNode], folder: Path) -> Iterator[LocalNode]:
    """Run HAProxy during the block, with only the ports changed. The result takes requests as a node does."""
    with ExitStack() as stack:
        front = dataclasses.replace(nodes[0], name="haproxy", folder=folder / "haproxy", port=reserve_port(stack))
        ports = [node.port for node in (front, *nodes)]
        text = re.sub(r":848(\d)", lambda match: f":{ports[int(match[1])]}", CONFIG.read_text(encoding="utf-8"))
        config = folder / CONFIG.name
        config.write_text(text, encoding="utf-8")
        log = stack.enter_context((folder / "haproxy.log").open("ab"))
        command = [find_haproxy(), "-db", "-f", str(config)]
        front.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)  # noqa: S603
        stack.callback(front.kill)
        front.wait_until_serving()
        yield front


def ask_node_name(client: LocalNode) -> str:
    return str(client.call("GET", "/v1/cluster/status")["node"])


def create_client_per_node(balancer: LocalNode, node_count: int) -> dict[str, LocalNode]:
    """Create API keys until the balancer has assigned one to each node. Return the clients by their node's name."""
    clients: dict[str, LocalNode] = {}
    for number in range(_KEYS_MAX):
        key = balancer.call("POST", "/v1/keys", {"name": f"client{number}", "scopes": ["write"]})["secret"]
        client = dataclasses.replace(balancer, key=key)
        clients[ask_node_name(client)] = client
        if len(clients) == node_count:
            return clients
    raise Unavailable(f"the load balancer uses only {', '.join(clients)}")
