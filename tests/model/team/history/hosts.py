"""The servers behind the gateway: one in this process, `cortex serve`, and a cluster."""

import signal
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import apsw
import httpx2
import pytest
from tests.model.sandbox import drive_with_passphrase
from tests.sync.hub.sites import Site, wait_for

import forked
from cortex.admin.database_file import InitNode
from cortex.app import open_app
from cortex.bench.cluster import local_node
from cortex.bench.cluster.local_cluster import LocalCluster

WORKERS = 3
MEMBERS = 3

_TIMEOUT_SECONDS = 120
_ENTRIES = "SELECT hash FROM transactions UNION ALL SELECT hash FROM vote_ledger"


def query_file(db: Path, sql: str) -> list[Any]:
    with closing(apsw.Connection(str(db), flags=apsw.SQLITE_OPEN_READWRITE)) as connection:
        connection.set_busy_timeout(_TIMEOUT_SECONDS * 1000)
        return connection.execute(sql).fetchall()


def list_entries(db: Path) -> frozenset[bytes]:
    """Return the hashes of the entries of both ledgers."""
    return frozenset(entry for (entry,) in query_file(db, _ENTRIES))


class Host:
    """A server as its operator has it. All its files are in the folder of `db`."""

    db: Path
    url: str
    key: str
    # True while the server lacks entries that other members of its cluster have.
    is_lagging = False

    def stop(self) -> None:
        raise NotImplementedError

    def start(self) -> None:
        raise NotImplementedError

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Send a request with the admin's API key, past the gateway."""
        headers = {"authorization": f"Bearer {self.key}"}
        options = {"timeout": _TIMEOUT_SECONDS, "trust_env": False, "verify": False}  # plain HTTP needs no CA list
        response = httpx2.request(method, self.url + path, json=body, headers=headers, **options)
        assert response.is_success, f"REFUSED to the operator: {method} {path}: {response.text}"
        return response.json()

    def run(self, *words: object) -> tuple[int, str]:
        """Run a command on the server's machine, and return its exit code and output."""
        with pytest.MonkeyPatch.context() as patch:
            for name in ("HOME", "USERPROFILE", "CORTEX_HOME"):
                patch.setenv(name, str(self.db.parent))
            patch.chdir(self.db.parent)
            code, out, err = drive_with_passphrase([*map(str, words), "--db", str(self.db)])
        return code, (out + err).decode()


class ThreadHost(Host):
    """A server in this process, which restarts within milliseconds."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        self._site = Site(folder, "node", verify_every_seconds=0, verify_full_seconds=0)
        cleanup.callback(self._site.close)
        self.db = self._site.db
        self.key = self._site.call(InitNode()).api_key
        self.url = self._site.serve().url

    def stop(self) -> None:
        self._site.close()

    def start(self) -> None:
        self._site.app = open_app(self._site.settings, face="node")
        self._site.serve(urlsplit(self.url).port)


class ProcessHost(Host):
    """`cortex serve` in `size` processes of their own, of which `node` answers."""

    def __init__(self, folder: Path, cleanup: ExitStack, variables: dict[str, str], size: int = 1) -> None:
        cleanup.enter_context(forked.replace_popen(local_node))
        self.cluster = LocalCluster(folder, cleanup)
        nodes = [self.cluster.create_node() for _ in range(size)]
        for node in nodes:
            node.environment = {"CORTEX_HOME": str(node.folder), **variables}
        self.cluster.form(*nodes)
        self.node = nodes[0]
        self.key = self.node.key
        if size == 1:  # a killed server would leave its workers behind for a moment
            cleanup.callback(self.stop)

    @property
    def db(self) -> Path:
        return self.node.db

    @property
    def url(self) -> str:
        return self.node.url

    def stop(self) -> None:
        if self.node.process is not None:
            self.node.stop()

    def start(self) -> None:
        self.node.start()
        self.node.wait_until_serving()


class ClusterHost(ProcessHost):
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, cleanup, {}, MEMBERS)
        # The member that was stopped so that it misses entries.
        self.absent: local_node.LocalNode | None = None

    def start(self) -> None:
        super().start()
        self.cluster.wait_until_healthy()

    def list_others(self) -> list[local_node.LocalNode]:
        return [node for node in self.cluster.nodes if node not in (self.node, self.absent)]

    def wait_for_sync(self) -> None:
        wait_for(lambda: all(list_entries(node.db) == list_entries(self.db) for node in self.list_others()))

    def stop_member(self, node: local_node.LocalNode) -> None:
        self.wait_for_sync()
        node.stop()
        self.absent = node
        self.cluster.wait_for_leader()

    def switch_to_absent(self) -> None:
        """Freeze the running members and start the absent one, which therefore cannot catch up."""
        self.wait_for_sync()
        self.node = self.absent
        self.absent = None
        self.is_lagging = True
        for node in self.list_others():
            node.send_signal(signal.SIGSTOP)
        self.node.start()
        self.node.wait_until_serving()

    def heal(self) -> None:
        for node in self.list_others():
            node.send_signal(signal.SIGCONT)
        self.cluster.wait_until_healthy()
        self.wait_for_sync()
        self.is_lagging = False


def start_host(kind: str, folder: Path, cleanup: ExitStack) -> Host:
    match kind:
        case "workers":
            return ProcessHost(folder, cleanup, {"CORTEX_SERVE_WORKERS": str(WORKERS)})
        case "cluster":
            return ClusterHost(folder, cleanup)
    return ThreadHost(folder, cleanup)
