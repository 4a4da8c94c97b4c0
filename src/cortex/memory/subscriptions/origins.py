"""The origin of a fact in a subscribed project, as `show` gives it."""

from typing import Annotated, Any

import msgspec
from msgspec import Meta

from cortex.base.result import Result
from cortex.base.subscribed_projects import PREFIX
from cortex.db.connect import Tx, query_integer
from cortex.ledger import encoding
from cortex.memory import lookup
from cortex.memory.model import Fact


class PublishedOrigin(Result, frozen=True, kw_only=True):
    """The source of a fact in a subscribed project. `author` and `verdict` are the publisher's own statements."""

    publisher: Annotated[str, Meta(description="The server and its project.")]
    id: Annotated[str, Meta(description="The fact's id at the publisher.")]
    author: str
    verdict: str
    recorded_at: Annotated[str | None, Meta(description="The time of the publisher's ledger entry.")] = None
    key: Annotated[
        str | None, Meta(description="The verifier key of its proof. Null if another machine of yours checked it.")
    ] = None

    def describe(self) -> str:
        verdict = "" if self.verdict == "none" else f", {self.verdict} there"
        return f"{self.publisher}, fact {self.id} by {self.author}{verdict}"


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
