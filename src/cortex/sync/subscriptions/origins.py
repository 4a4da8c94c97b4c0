"""The origin of a fact in a subscribed project, as `show` gives it."""

from typing import Any

import msgspec

from cortex.base.subscribed_projects import PREFIX
from cortex.db.connect import Tx, query_integer
from cortex.ledger import encoding
from cortex.memory.facts import lookup
from cortex.memory.model import Fact, PublishedOrigin


def read_origin(tx: Tx, fact: Fact) -> PublishedOrigin | None:
    labels = lookup.read_publisher_labels(fact.project, fact.meta)
    if labels is None:
        return None
    origin = PublishedOrigin(
        publisher=fact.project.removeprefix(PREFIX),
        id=str(labels.get("id")),
        author=str(labels.get("author")),
        verdict=str(labels.get("verdict")),
    )
    row: Any = tx.execute("SELECT leaf, vkey FROM subscribed_fact WHERE fact_id = ?", (fact.id,)).fetchone()
    if row is None or fact.revision != find_last_number(tx, fact.id):
        return origin
    return msgspec.structs.replace(origin, recorded_at=encoding.parse_leaf(row[0].encode())["ts"], key=row[1])


def find_last_number(tx: Tx, fact_id: str) -> int:
    return query_integer(tx, "SELECT max(number) FROM revision WHERE fact_id = ?", (fact_id,))
