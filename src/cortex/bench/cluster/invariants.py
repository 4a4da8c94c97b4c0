"""The invariants that must hold after any fault. They are checked in the databases, not in status reports."""

from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import partial
from typing import Any

import apsw

from cortex.bench.cluster import linearizability
from cortex.bench.cluster.linearizability import LedgerVote
from cortex.bench.cluster.local_node import WAIT_SECONDS, LocalNode, wait_for
from cortex.bench.cluster.workload import Workload
from cortex.errors import Unavailable

_BUSY_MS = 10_000
_EQUAL_EVERYWHERE = {
    "vote ledgers": "SELECT * FROM vote_ledger ORDER BY id",
    "current votes": "SELECT * FROM vote_current ORDER BY fact, digest, agent",
    "facts": """
        SELECT f.id, p.name, f.erased_at, r.number, r.rev, r.parent, r.content, r.type, r.tags, r.key, r.actor,
               r.valid_from, r.valid_until, r.recorded_at, r.retired_at, r.salt
        FROM fact AS f JOIN project AS p ON p.id = f.project_id LEFT JOIN revision AS r ON r.fact_id = f.id
        ORDER BY f.id, r.number""",
}
_VOTES = "SELECT id - 1, event_id, fact_id, agent_id, vote FROM vote_ledger WHERE kind = 'vote' ORDER BY id"


def find_violations(nodes: Sequence[LocalNode], workload: Workload, seconds: float = WAIT_SECONDS) -> list[str]:
    """Give the nodes `seconds` to converge, then return all violations. The clients must have stopped."""
    violations = [f"refused: {error}" for error in workload.errors]
    violations += find_divergence(nodes, seconds)
    ledger = [LedgerVote(*row) for row in read_rows(nodes[0], _VOTES) if row[2] in workload.facts]
    violations += linearizability.find_violations(workload.history, ledger)
    present = {row[0] for row in read_rows(nodes[0], "SELECT fact_id FROM revision")}
    # A fact is acknowledged by one node only. It is guaranteed to survive only if that node is still a member.
    violations += [
        f"missing fact: {fact}, stored on {node.name}"
        for fact, node in workload.stored.items()
        if node in nodes and fact not in present
    ]
    return [*violations, *verify_ledgers(nodes)]


def find_divergence(nodes: Sequence[LocalNode], seconds: float = WAIT_SECONDS) -> list[str]:
    """Return one violation if the nodes' votes or facts still differ after `seconds`."""
    try:
        wait_until_equal(nodes, seconds)
    except Unavailable as error:
        return [f"diverged: {error.message}"]
    return []


def wait_until_equal(nodes: Sequence[LocalNode], seconds: float = WAIT_SECONDS) -> None:
    """Wait until all nodes have identical votes and facts. On timeout, raise Unavailable naming one difference."""

    def compare() -> bool:
        for name, query in _EQUAL_EVERYWHERE.items():
            first = read_rows(nodes[0], query)
            for node in nodes[1:]:
                if (rows := read_rows(node, query)) != first:
                    sizes = f"{nodes[0].name} ({len(first)} rows) and {node.name} ({len(rows)})"
                    raise Unavailable(
                        f"the {name} of {sizes} differ, for example in {next(iter({*rows} ^ {*first}), None)}"
                    )
        return True

    wait_for("the nodes to agree", compare, seconds)


def read_rows(node: LocalNode, query: str) -> list[tuple[Any, ...]]:
    with closing(apsw.Connection(str(node.db), flags=apsw.SQLITE_OPEN_READONLY)) as connection:
        connection.set_busy_timeout(_BUSY_MS)
        return connection.execute(query).fetchall()


def verify_ledgers(nodes: Sequence[LocalNode]) -> Iterator[str]:
    for node in nodes:
        for ledger in ("ledger", "vote-ledger"):
            report = wait_for("a verification", partial(node.call, "GET", f"/v1/{ledger}/verify", None, WAIT_SECONDS))
            if not report["ok"]:
                yield f"invalid: the {ledger} of {node.name}: {report['findings'][:3]}"
