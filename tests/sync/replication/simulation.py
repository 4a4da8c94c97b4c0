"""Three to five nodes, random changes and an unreliable network. Odd seeds have clocks that are off by a year."""

import random
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from tests.sync.replication import invariants
from tests.sync.replication.replicas import START, YEAR, Clock, Replica, sync

from cortex.base import ids, times
from cortex.documents.stored.import_runs import ImportRun
from cortex.errors import Conflict, NotFound
from cortex.ledger import chain
from cortex.memory.erasure import erasure
from cortex.memory.facts import change_order, lookup
from cortex.memory.gate import pages
from cortex.memory.gate.time_view import TimeView
from cortex.memory.ops.erasure.commands import FactsErased
from cortex.memory.ops.facts.commands import ImportAdvanced
from cortex.memory.ops.facts.copying import FactRestored
from cortex.sync.exchange.messages import LogRange
from cortex.sync.ops.cluster.conflicts import ConflictSettled, SettleConflict
from cortex.sync.replication import intake, rejoin

STEPS = 45
LONG_AGO = times.add_seconds(START, seconds=-2 * YEAR)
# The weight of each method of World as a step.
EVENTS = {
    "store": 12, "revise": 22, "retract": 5, "forget": 4, "rename": 4, "import_file": 1, "settle": 3, "exchange": 32,
    "deliver_late": 4, "partition": 2, "back_up": 3, "restore": 2, "restart": 1, "copy_file": 1, "set_clock": 5,
    "inspect": 4, "forget_and_restore": 1, "undo": 4,
}  # fmt: skip


def run_seed(seed: int, keys: Path) -> Counter[str]:
    """Run one simulation, and return its event counts. Raise AssertionError if an invariant is violated."""
    names = random.Random(seed)
    with patch.object(chain, "secrets", SimpleNamespace(token_hex=lambda size: names.randbytes(size).hex())):
        try:
            return World(seed, keys).run()
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise


class World:
    def __init__(self, seed: int, keys: Path) -> None:
        self.random = random.Random(seed)
        self.keys = keys
        self.clock = Clock()
        self.good_clocks = seed % 2 == 0
        self.counts: Counter[str] = Counter()
        self.nodes: list[Replica] = []
        self.cut: list[set[Replica]] = []
        self.delayed: list[tuple[Replica, list[LogRange]]] = []
        self.backups: dict[Replica, list[bytes]] = defaultdict(list)
        self.first_pages: dict[Replica, tuple[pages.Snapshot, list[Any]]] = {}

    def run(self) -> Counter[str]:
        for _ in range(3):
            self.add_node().restart()
        for event in self.random.choices(list(EVENTS), list(EVENTS.values()), k=STEPS):
            self.clock.seconds += self.random.choice((0, 0.001, 1, 60))
            with suppress(Conflict, NotFound):
                getattr(self, event)(self.random.choice(self.nodes))
        self.cut = []
        if self.random.random() < 0.25:
            newcomer = self.add_node()
            newcomer.restart()
            for _ in range(10):
                self.exchange(newcomer)
        sync(*self.nodes)
        self.compare_nodes()
        return self.counts

    def compare_nodes(self) -> None:
        moments = [times.add_seconds(START, seconds=self.random.uniform(0, self.clock.seconds)) for _ in range(2)]
        one, *others = self.random.sample(self.nodes, len(self.nodes))
        expected = invariants.read_answers(one, moments)
        for node in others:
            for name, answer in invariants.read_answers(node, moments).items():
                assert expected[name] == answer, f"nodes differ in {name}"
        for node in self.first_pages:
            self.check_second_page(node)
        invariants.check_rule(one)
        if self.counts["rejoined"] or self.random.random() < 0.2:
            assert one.verify() == [], "false alarm"
        else:
            invariants.check_texts(one)
        invariants.check_derived(one)
        self.counts["conflicts"] += len(expected["conflicts"])

    def add_node(self) -> Replica:
        self.nodes.append(Replica(f"n{len(self.nodes)}", self.clock, self.keys))
        self.set_clock(self.nodes[-1])
        return self.nodes[-1]

    def pick_peer(self, node: Replica) -> Replica:
        return self.random.choice([other for other in self.nodes if other is not node])

    def pick_fact(self, node: Replica) -> str:
        """Pick a fact. All nodes prefer the same few, so that their changes conflict."""
        rows = node.rows("SELECT fact_id FROM revision WHERE retired_at IS NULL ORDER BY 1")
        return rows[int(self.random.random() ** 2 * len(rows))][0] if rows else self.store(node)

    def pick_fields(self) -> dict[str, Any]:
        choice = self.random.choice
        fields = {
            "content": f"Ana: Redis holds invoice {choice(range(12))}",
            "project": choice("aabc"),
            "type": choice(("note", "decision")),
            "key": choice((None, None, "k")),
        }
        fields |= choice(({}, {"thread": "t", "seq": choice((1, 2))}))
        return fields | choice(({}, {}, {"dated": True, "valid_from": LONG_AGO}))

    def store(self, node: Replica) -> str:
        fields = self.pick_fields()
        shared_id = ids.add_dashes(f"{self.random.randrange(4):032x}")
        if self.random.random() < 0.3 and not node.rows("SELECT 1 FROM fact WHERE id = ?", shared_id):
            fields["id"] = shared_id
        return node.store(**fields)

    def revise(self, node: Replica) -> None:
        fact_id = self.pick_fact(node)
        fields = self.pick_fields() | {"valid_from": LONG_AGO}
        [(newest,)] = node.rows("SELECT max(ts) FROM ledger_log")
        node.revise(fact_id, **fields)
        current = lookup.get_current(node.tx, fact_id)
        assert current.content == fields["content"], "own revision lost"
        assert current.actor == node.name, "own revision lost"
        assert current.retired_at is None, "own revision lost"
        assert current.recorded_at >= newest or not self.good_clocks, "a change is older than what its node had seen"

    def retract(self, node: Replica) -> None:
        node.retract(fact_id := self.pick_fact(node))
        assert lookup.get_current(node.tx, fact_id).retired_at, "own retraction lost"

    def undo(self, node: Replica) -> None:
        if rows := node.rows("SELECT fact_id FROM revision GROUP BY 1 HAVING count(retired_at) = count(*)"):
            (fact_id,) = self.random.choice(rows)
            node.commit(FactRestored, fact_id=fact_id)
            assert lookup.get_current(node.tx, fact_id).retired_at is None, "own undo lost"
            self.counts["undone"] += 1

    def forget(self, node: Replica) -> None:
        if self.random.random() < 0.7:
            node.forget(self.pick_fact(node))
        else:
            node.commit(FactsErased, fact_ids=tuple(sorted({self.pick_fact(node), self.pick_fact(node)})))

    def rename(self, node: Replica) -> None:
        node.rename(*self.random.sample("abc", 2))

    def import_file(self, node: Replica) -> None:
        drafts = tuple(node.draft(**self.pick_fields() | {"project": "b"}) for _ in range(3))
        run = ImportRun(
            id=node.draft("").id, project="b", name="notes", format="text", digest=bytes(32), salt=bytes(16),
            position=3, stored=0, duplicates=0, skipped=0, finished=True,
        )  # fmt: skip
        node.commit(ImportAdvanced, run=run, facts=drafts)

    def settle(self, node: Replica) -> None:
        query = "SELECT fact_id, other FROM conflict_log WHERE settled_at IS NULL"
        for fact_id, other in node.rows(query)[:1]:
            choice = SettleConflict(id=fact_id, other=other, keep=self.random.choice(("kept", "other")))
            node.commit(ConflictSettled, fact_id=fact_id, choice=choice, salt=self.random.randbytes(16))
            assert (fact_id, other) not in node.rows(query), "a settled conflict is open"
            self.counts["settled"] += 1

    def exchange(self, node: Replica) -> None:
        """Pull from a peer. The response may be truncated, delayed, duplicated or lost."""
        peer = self.pick_peer(node)
        if {node, peer} in self.cut:
            return
        ranges = peer.offer(node, self.random.shuffle, entries_max=self.random.choice((2, 5, 100, 100)))
        if not ranges:
            self.counts["adopted"] += node.write(intake.adopt_orphans)
            return
        fate = self.random.random()
        if fate < 0.8:
            self.deliver(node, ranges)
        if fate > 0.6:
            self.delayed.append((node, ranges))

    def deliver_late(self, _: Replica) -> None:
        if self.delayed:
            self.deliver(*self.delayed.pop(self.random.randrange(len(self.delayed))))
            self.counts["late"] += 1

    def deliver(self, node: Replica, ranges: list[LogRange]) -> None:
        query = f"SELECT p.name, p.version, p.altered, r.rev, r.number, r.retired_at {lookup.FROM}"
        node.rows("UPDATE fact SET scrubbed_at = erased_at")
        before = set(node.rows(query))
        secret = node.rows("SELECT secret FROM answer_lock")
        # A deadline of zero leaves no time for a second slice, which simulates an interrupted round.
        result = node.take(ranges, seconds=self.random.choice((0, YEAR, YEAR, YEAR)))
        after = set(node.rows(query))
        assert result.forks == [], "an honest range was not taken"
        assert result.refused == {}, "an honest range was not taken"
        unchanged = {row[:3] for row in before} & {row[:3] for row in after}
        assert not any(row[:3] in unchanged for row in before ^ after), "a project changed, its version did not"
        if {row[3] for row in before} - {row[3] for row in after}:
            assert erasure.list_unscrubbed(node.tx), "no scrub after an erasure"
            assert secret != node.rows("SELECT secret FROM answer_lock"), "kept answers outlive an erasure"

    def partition(self, _: Replica) -> None:
        self.cut = [set(self.random.sample(self.nodes, 2)) for _ in range(self.random.randrange(3))]

    def back_up(self, node: Replica) -> None:
        self.backups[node].append(node.dump())

    def restore(self, node: Replica) -> None:
        if self.backups[node]:
            node.load(self.random.choice(self.backups[node]))
            node.restart()
            self.first_pages.pop(node, None)
            self.counts["restored"] += 1

    def forget_and_restore(self, node: Replica) -> None:
        """Let a peer learn that a text was erased, then lose the erasure's entry in a restore."""
        fact_id = self.store(node)
        peer = self.pick_peer(node)
        self.backups[node] = [node.dump()]
        node.restart()
        node.forget(fact_id)
        self.deliver(peer, node.offer(peer)[:-1])
        self.restore(node)

    def restart(self, node: Replica) -> None:
        node.restart()

    def copy_file(self, node: Replica) -> None:
        """Add a node from a copied database. Sometimes it also has the signing key, writes first, and must rejoin."""
        if len(self.nodes) == 4:
            return
        copy = self.add_node()
        shared = chain.find_active_log(node.tx)
        copy.load(node.dump())
        self.counts["copied"] += 1
        if self.random.random() < 0.5:
            copy.restart()
            return
        copy.key = node.key
        copy.store("only the copy has this")
        changes = (self.revise, self.retract, self.undo, self.forget, self.rename, self.restart)
        for change in self.random.choices(changes, k=4):
            with suppress(Conflict, NotFound):
                change(copy)
        current_query = "SELECT fact_id, content FROM revision WHERE retired_at IS NULL ORDER BY 1"
        before = copy.rows(current_query)
        copy.write(rejoin.rejoin_log, shared.origin, shared.size)
        assert before == copy.rows(current_query) or not self.good_clocks, "rejoining changed a fact"
        self.counts["rejoined"] += 1

    def set_clock(self, node: Replica) -> None:
        node.skew = self.random.choice((0, self.random.randint(-290, 290)))
        if not self.good_clocks and self.random.random() < 0.4:
            node.skew = self.random.choice((-YEAR, YEAR))

    def inspect(self, node: Replica) -> None:
        """Check a node that is not fully synced, and read the first page of a list from it."""
        invariants.process_backlog(node)
        invariants.check_rule(node)
        invariants.check_texts(node)
        if change_order.is_merged(node.tx):
            invariants.check_cache_expiry(node, good_clocks=self.good_clocks)
            if self.good_clocks and not (snapshot := pages.take_snapshot(node.tx)).horizon:
                self.first_pages[node] = snapshot, invariants.list_facts(node, TimeView(None))

    def check_second_page(self, node: Replica) -> None:
        """Check that pagination continues from the same snapshot on any node, despite later changes."""
        snapshot, first = self.first_pages[node]
        peer = self.pick_peer(node)
        later = invariants.list_facts(peer, TimeView(None, before=pages.resolve_snapshot(peer.tx, snapshot)))
        revisions = {rev for (rev,) in peer.rows("SELECT rev FROM revision")}
        assert [rev for rev, _ in first if rev in revisions] == [rev for rev, _ in later], "a later page differs"
