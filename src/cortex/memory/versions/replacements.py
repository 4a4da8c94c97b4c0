"""Chains of replaced facts. The revision that ends a fact names its successor in `meta`.

The successor is not changed. Because the link is in `meta`, every Cortex version carries it into the ledger, exports
and devices. It is forgotten together with the older fact.
"""

from collections.abc import Mapping
from typing import Any

from cortex.db.connect import Tx
from cortex.memory.facts import lookup
from cortex.memory.gate.labels import list_doubts
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.model import ChainFact, Fact

REPLACED_BY = "cortex.replaced_by"
# A shared fact stores this instead of the id of a private successor.
PRIVATE = "private"
# In a private fact's `meta`, this key lists the shared facts that it replaced.
REPLACES_SHARED = "cortex.replaces"
# A chain is followed for at most this many facts in each direction.
CHAIN_MAX = 50

# An imported fact gets a new id, with the original's suffix if possible. `meta.imported.id` holds the original id.
ENDING_DIGITS = 12
_LINK = f"""r.meta ->> '$."{REPLACED_BY}"'"""
_ENDED = (
    "SELECT r.fact_id FROM revision AS r INDEXED BY revision_ends WHERE r.valid_until IS NOT NULL"
    f""" AND r.retired_at IS NULL AND instr(r.meta, '"{REPLACED_BY}"')"""
    f" AND (substr({_LINK}, -{ENDING_DIGITS}) = ? OR {_LINK} = ?) ORDER BY r.valid_until DESC"
)
_BY_ENDING = (
    "SELECT id FROM fact_by_tail WHERE tail >= :tail AND tail < :tail || 'g' UNION ALL"
    f" SELECT id FROM fact INDEXED BY fact_recent WHERE tail = '' AND substr(id, -{ENDING_DIGITS}) = :ending"
)
_BY_ORIGIN = (
    f"SELECT r.fact_id {lookup.FROM} WHERE p.name IN (:project, 'user') AND instr(r.meta, :id)"
    " AND r.meta ->> '$.imported.id' = :id"
)
_PROJECT_IF_NOT_ERASED = (
    "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ? AND f.erased_at IS NULL"
)


def read_link(fact: Fact) -> str | None:
    """Return the id of a replaced fact's successor, or PRIVATE. None if the fact was not replaced."""
    link = (fact.meta or {}).get(REPLACED_BY)
    return link if isinstance(link, str) and fact.valid_until is not None else None


def read_shared_predecessors(fact: Fact) -> list[str]:
    ids = (fact.meta or {}).get(REPLACES_SHARED)
    return [one for one in ids if isinstance(one, str)][:CHAIN_MAX] if isinstance(ids, list) else []


def strip_links(meta: Mapping[str, Any] | None) -> dict[str, Any] | None:
    if meta is None or not (REPLACED_BY in meta or REPLACES_SHARED in meta):
        return None if meta is None else dict(meta)
    return {name: item for name, item in meta.items() if name not in (REPLACED_BY, REPLACES_SHARED)} or None


def find_successor(tx: Tx, fact: Fact, reach: ProjectAccess) -> Fact | None:
    link = read_link(fact)
    if link is None or link == PRIVATE:
        return None
    ending = link[-ENDING_DIGITS:]
    candidates = _map_accessible(tx, _BY_ENDING, {"ending": ending, "tail": ending[::-1]}, reach)
    if fact.project not in candidates.values() and "imported" in (fact.meta or {}):
        candidates |= _map_accessible(tx, _BY_ORIGIN, {"project": fact.project, "id": link}, reach)
    candidates.pop(fact.id, None)
    # If a chain was imported into another project of the same database, prefer the successor's copy in that project.
    best = min(candidates, key=lambda one: (candidates[one] != fact.project, one != link, one), default=None)
    return None if best is None else lookup.get_current(tx, best)


def _map_accessible(tx: Tx, query: str, bindings: dict[str, str], reach: ProjectAccess) -> dict[str, str]:
    rows: list[Any] = tx.execute(query, bindings).fetchall()
    return {
        one: str(name)
        for (one,) in rows
        for (name,) in tx.execute(_PROJECT_IF_NOT_ERASED, (one,))
        if reach.includes(str(name))
    }


def find_private_successor(tx: Tx, shared_id: str) -> str | None:
    rows: list[Any] = tx.execute(
        f"""SELECT fact_id FROM revision WHERE instr(meta, '"{REPLACES_SHARED}"') AND instr(meta, ?)"""
        " ORDER BY retired_at IS NULL DESC, id DESC LIMIT 1",
        (shared_id[-ENDING_DIGITS:],),
    ).fetchall()
    return rows[0][0] if rows else None


def list_possible_predecessors(tx: Tx, fact: Fact) -> list[Fact]:
    """Return the ended facts whose replacement link may refer to this fact, most recently ended first."""
    origin = (fact.meta or {}).get("imported")
    origin_id = str(origin.get("id")) if isinstance(origin, dict) else fact.id
    rows: list[Any] = tx.execute(_ENDED, (fact.id[-ENDING_DIGITS:], origin_id)).fetchall()
    return [lookup.get_current(tx, fact_id) for (fact_id,) in rows]


def list_predecessors(tx: Tx, fact: Fact, reach: ProjectAccess) -> list[Fact]:
    return [
        old
        for old in list_possible_predecessors(tx, fact)
        if reach.includes(old.project) and (successor := find_successor(tx, old, reach)) and successor.id == fact.id
    ]


def read_earlier(tx: Tx, fact: Fact, reach: ProjectAccess) -> list[ChainFact]:
    chain = [fact]
    seen = {fact.id}
    for newer in chain:  # the list grows during the loop
        if len(chain) > CHAIN_MAX:
            break
        older = [old for old in list_predecessors(tx, newer, reach) if old.id not in seen]
        seen.update(old.id for old in older)
        chain += older
    return [to_chain_fact(old) for old in chain[1 : CHAIN_MAX + 1]]


def read_later(tx: Tx, fact: Fact, reach: ProjectAccess) -> list[ChainFact]:
    chain = {fact.id: fact}
    # Two nodes can replace two facts with each other, so a chain can be a cycle.
    while len(chain) <= CHAIN_MAX and (newer := find_successor(tx, fact, reach)) and newer.id not in chain:
        chain[newer.id] = fact = newer
    return [to_chain_fact(one) for one in list(chain.values())[1:]]


def to_chain_fact(fact: Fact) -> ChainFact:
    return ChainFact(
        id=fact.id,
        project=fact.project,
        content=lookup.shorten_nearby(fact.content),
        valid_from=fact.valid_from,
        valid_until=fact.valid_until,
        retracted=fact.retired_at is not None,
        caveats=list_doubts(fact),
    )
