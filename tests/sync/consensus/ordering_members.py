"""Cluster members in one process, each with its own database and home. They share a real etcd with fault injection."""

import asyncio
import secrets
import shutil
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import apsw
from msgspec import Struct

from cortex import settings
from cortex.app import App, open_app
from cortex.base import times
from cortex.errors import Unavailable
from cortex.memory.ops.facts.write import StoreFact
from cortex.ops.operation import Request
from cortex.sync.consensus import lifecycle, shared_keys, snapshot
from cortex.sync.consensus.journal import ClusterJournal
from cortex.sync.etcd.client import EtcdClient, EtcdError
from cortex.trust.ops.votes.ballots import CastVote, CountedVote
from memory_harness import empty_file

TABLES = ("vote_log", "vote_ledger", "vote_tree", "vote_agent", "vote_key", "vote_current", "vote_tally", "api_key")
TABLES += ("admission_policy", "project_include")


class DisturbedEtcd(EtcdClient):
    """`disturb` gets each call that appends a batch, and may drop, delay or repeat it."""

    is_cut_off = False
    disturb: Callable[[Callable[[], Awaitable[Any]]], Awaitable[Any]] | None = None

    async def call_as[T](self, kind: type[T], path: str, body: Any, *, seconds: float = 0) -> T:
        if self.is_cut_off:
            raise EtcdError("cut off")

        async def send() -> T:
            return await EtcdClient.call_as(self, kind, path, body, seconds=60)

        return await (self.disturb(send) if self.disturb is not None and "failure" in body else send())


class Member:
    def __init__(self, cluster: Members, name: str, folder: Path) -> None:
        self.cluster = cluster
        self.name = name
        self.path = folder / "memory.db"
        self.etcd = DisturbedEtcd(cluster.socket)
        self.clock_offset = 0
        self.is_running = False
        environ = {"HOME": str(folder), "CORTEX_HOME": str(folder), "CORTEX_EMBEDDER": "none"}
        self.settings = settings.load(flags={"db": self.path, "project": "work", "agent": "me"}, environ=environ)
        # The database as a separate command or program would open it, bypassing the node.
        self.direct_app = self.app = open_app(self.settings, face="cli")

    def start(self) -> None:
        cluster = self.cluster
        ctx = replace(self.direct_app.context, clock=lambda: times.add_seconds(times.now(), seconds=self.clock_offset))
        self.journal = ClusterJournal(ctx, cluster.id, self.name)
        self.app = App(replace(ctx, journal=self.journal))
        self.is_running = True

        async def start() -> None:
            self.journal.start(self.etcd, members=cluster.members.keys, fetch_snapshot=cluster.fetch, compact=True)

        cluster.run(start())

    def stop(self) -> None:
        if self.is_running:
            self.is_running = False
            self.cluster.run(self.journal.stop())
        self.etcd.close()

    def call[R: Struct](self, request: Request[R]) -> R:
        return self.cluster.run(self.app.call(request))

    def call_directly[R: Struct](self, request: Request[R]) -> R:
        return self.cluster.run(self.direct_app.call(request))

    def vote(self, agent: str = "ana", vote: Any = 1, **fields: Any) -> CountedVote:
        return self.call(CastVote(id=self.cluster.fact, vote=vote, agent=agent, **fields))

    def sql(self, query: str, *bindings: Any) -> list[Any]:
        with closing(apsw.Connection(str(self.path))) as connection:
            connection.set_busy_timeout(60_000)
            return connection.execute(query, bindings).fetchall()

    def wait_for(self, state: str) -> str:
        """Wait for a state of the journal, and return its problem."""
        self.cluster.wait_until(lambda: self.journal.status().state == state)
        return self.journal.status().problem or ""


class Members:
    """A test cluster. Every database starts with the same fact, because these members do not replicate facts."""

    def __init__(self, folder: Path, socket: Path) -> None:
        self.folder = folder
        self.socket = socket
        self.id = ""
        self.etcd = EtcdClient(socket)
        self.members: dict[str, Member] = {}
        self.snapshots = 0
        self._opened: list[Member] = []
        self._runner = asyncio.Runner()
        self._seed = folder / "seed.db"
        self._seed.write_bytes(empty_file())
        self.first = self.open("n1")
        self.fact = self.first.call(StoreFact(content="The sky is blue")).id
        self._seed.unlink()
        self.first.sql("VACUUM INTO ?", str(self._seed))

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        return self._runner.run(work)

    def gather(self, calls: list[tuple[Member, Request[Any]]]) -> list[Any]:
        async def gather() -> list[Any]:
            return await asyncio.gather(*(one.app.call(request) for one, request in calls), return_exceptions=True)

        return self.run(gather())

    def wait_until(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + 120
        while not condition():
            assert time.monotonic() < deadline, [one.journal.status() for one in self.members.values()]
            self.run(asyncio.sleep(0.01))

    def open(self, name: str) -> Member:
        folder = self.folder / str(len(self._opened))
        folder.mkdir()
        shutil.copy(self._seed, folder / "memory.db")
        self._opened.append(Member(self, name, folder))
        return self._opened[-1]

    def create_cluster(self, member: Member) -> Member:
        self.id = secrets.token_hex(8)
        self.first = member
        self.run(lifecycle.prepare(member.direct_app.context))
        return self._enrol(member)

    def join(self, member: Member, *, discard: bool = False) -> Member:
        source = self.first.direct_app.context
        target = member.direct_app.context
        path = self.folder / "snapshot.db"
        self.run(snapshot.write_snapshot(source, path))
        self.run(snapshot.install_snapshot(target, path, discard=discard))
        self.run(shared_keys.import_keys(target, self.run(shared_keys.export_keys(source))))
        return self._enrol(member)

    def leave(self, member: Member) -> None:
        member.stop()
        member.sql("UPDATE member SET cluster = NULL, node = NULL")
        self.run(lifecycle.detach(member.direct_app.context))
        del self.members[member.name]

    def form(self) -> list[Member]:
        self.create_cluster(self.first)
        self.join(self.open("n2"))
        self.join(self.open("n3"))
        return self.start()

    def start(self) -> list[Member]:
        for member in self.members.values():
            member.start()
        for member in self.members.values():
            member.wait_for("ordering")
        return list(self.members.values())

    async def fetch(self, node: str, target: Path) -> None:
        if not self.members[node].is_running:
            raise Unavailable("it is down")
        self.snapshots += 1
        await snapshot.write_snapshot(self.members[node].app.context, target)

    def call_etcd(self, action: str, prefix: str) -> dict[str, Any]:
        key = f"/{self.id}/{prefix}".encode()
        return self.run(self.etcd.call(f"/v3/kv/{action}", {"key": key, "range_end": key + b"\xff"}, seconds=60))

    def count_agreed_votes(self) -> int:
        """Assert that all members hold the same tables, and count the votes."""
        for member in self.members.values():
            self.run(member.journal.catch_up())
        for table in TABLES:
            rows = [member.sql(f"SELECT * FROM {table}") for member in self.members.values()]
            assert [rows[0]] * len(rows) == rows, table
        return int(self.first.sql("SELECT votes FROM vote_log")[0][0])

    def close(self) -> None:
        for member in self._opened:
            member.stop()
            member.direct_app.close()
        self.etcd.close()
        self.run(asyncio.sleep(0))
        self._runner.close()

    def _enrol(self, member: Member) -> Member:
        member.sql("UPDATE member SET cluster = ?, node = ?", self.id, member.name)
        self.members[member.name] = member
        return member
