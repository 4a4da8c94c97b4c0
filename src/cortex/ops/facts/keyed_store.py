"""Stores with an Idempotency-Key in a cluster. Fact ids derive from the key, so two nodes create the same fact."""

from typing import Any, ClassVar

from msgspec import structs

from cortex.base import ids
from cortex.db.connect import Tx, value
from cortex.errors import Conflict, KeyReused
from cortex.ledger.chain import LogAppender
from cortex.memory import lookup
from cortex.memory.model import RevisionContent, StoredFact
from cortex.ops.facts.commands import FactsStored
from cortex.ops.journal import Command
from cortex.ops.operation import Order


class KeyedFactsStored(Command[list[StoredFact]], frozen=True, kw_only=True):
    """A store that another node may have applied already. Uses of `key` before `expired_at` are ignored."""

    order: ClassVar[Order] = "gossip"

    store: FactsStored
    key: str
    expired_at: str

    def apply(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        resolved = [self._assign_id(tx, number, new) for number, new in enumerate(self.store.facts)]
        fresh = tuple(one for one in resolved if isinstance(one, RevisionContent))
        stored = iter(structs.replace(self.store, facts=fresh).apply(tx, log))
        return [one if isinstance(one, StoredFact) else next(stored) for one in resolved]

    def _assign_id(self, tx: Tx, number: int, new: RevisionContent) -> RevisionContent | StoredFact:
        """Return the fact to store with its derived id, or the response if that fact already exists."""
        fact_id = ids.uuid8(f"{self.key} {number}")
        while (row := tx.execute("SELECT erased_at FROM fact WHERE id = ?", (fact_id,)).fetchone()) is not None:
            since: Any = value(tx, "SELECT min(ts) FROM transactions WHERE subject = ?", (fact_id,))
            if since is not None and since <= self.expired_at:
                fact_id = ids.uuid8(f"{self.key} {fact_id}")
                continue
            if row[0] is not None:
                raise Conflict(
                    "this request was already processed, and its fact has since been forgotten",
                    "use a new Idempotency-Key",
                )
            same = [fact for fact in lookup.history(tx, fact_id) if fact.content == new.content]
            if not same:
                raise KeyReused("this Idempotency-Key was used for another request", "use a new one for each request")
            return StoredFact(**structs.asdict(same[-1]), duplicate=True)
        return structs.replace(new, id=fact_id)
