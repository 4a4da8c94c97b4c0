"""A cluster of real processes on this machine, formed with the documented commands."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cortex.bench.cluster.local_node import LocalNode, reserve_port, wait_for
from cortex.errors import Unavailable


class LocalCluster:
    """A local cluster whose members are `nodes`. `prepare` can adjust each new node before its first command."""

    def __init__(self, folder: Path, stack: ExitStack, prepare: Callable[[LocalNode], None] | None = None) -> None:
        self.nodes: list[LocalNode] = []
        self._folder = folder
        self._stack = stack
        self._prepare = prepare
        self._created = 0

    def create_node(self) -> LocalNode:
        """Create an empty node that is not a member yet. It is killed when the cluster is torn down."""
        self._created += 1
        name = f"node{self._created}"
        port, member_port, etcd_port = (reserve_port(self._stack) for _ in range(3))
        node = LocalNode(name, self._folder / name, port, member_port, etcd_port)
        self._stack.callback(node.kill)
        if self._prepare is not None:
            self._prepare(node)
        return node

    def form(self, first: LocalNode, *others: LocalNode) -> None:
        """Start the first node and join the others to it. With no others, it runs standalone, without etcd."""
        size = 1 + len(others)
        first.key = first.key or first.run("init")["api_key"]
        token = first.run("cluster", "init", *first.member_options, "--size", str(size))["token"] if size > 1 else ""
        first.start()
        self.nodes = [first]
        first.wait_until_serving()
        for node in others:
            self.join(node, token)
        if size > 1:
            self.wait_until_healthy()

    def join(self, node: LocalNode, token: str | None = None) -> None:
        seed = next(member for member in self.nodes if member.process is not None)
        token = token or wait_for("a token", lambda: seed.run("cluster", "token"))["token"]
        command = ("cluster", "join", *node.member_options, "--peers", f"{seed.host}:{seed.port}", "--token", token)
        wait_for(f"{node.name} to join", lambda: node.run(*command))
        node.key = seed.key
        node.start()
        node.wait_until_serving()
        self.nodes = [*self.nodes, node]

    def wait_for_leader(self) -> LocalNode:
        running = [node for node in self.nodes if node.process is not None]

        def find_leader() -> LocalNode | None:
            names = {node.call("GET", "/v1/cluster/status")["leader"] for node in running}
            return next((node for node in running if names == {node.name}), None)

        for node in running:
            node.wait_until_serving()
        return wait_for("a leader", find_leader)

    def wait_until_healthy(self) -> None:
        """Wait until every member reports the state `ok` and lists exactly these nodes as voting members."""

        def check_health() -> bool:
            for node in self.nodes:
                node.wait_until_serving()
                status = node.call("GET", "/v1/cluster/status")
                voters = {member["node"] for member in status["members"] if member["role"] in {"leader", "follower"}}
                if status["state"] != "ok" or voters != {member.name for member in self.nodes}:
                    raise Unavailable(f"{node.name} reports {status}")
            return True

        wait_for("a healthy cluster", check_health)

    def list_followers(self) -> list[LocalNode]:
        leader = self.wait_for_leader()
        return [node for node in self.nodes if node is not leader]


@contextmanager
def start_cluster(
    folder: Path, size: int = 3, prepare: Callable[[LocalNode], None] | None = None
) -> Iterator[LocalCluster]:
    """Run a cluster with an elected leader during the block. The nodes' logs are attached to any exception."""
    with ExitStack() as stack:
        cluster = LocalCluster(folder, stack, prepare)
        try:
            cluster.form(*(cluster.create_node() for _ in range(size)))
            yield cluster
        except Exception as error:  # Re-raised below with the logs attached.
            for node in cluster.nodes:
                error.add_note(f"--- log of {node.name}\n{node.read_log_tail()}")
            raise
