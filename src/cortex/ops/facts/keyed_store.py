"""Stores with an Idempotency-Key in a cluster: the ids follow from the key, so two nodes store one fact."""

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
    """A store that another node may have made already. A use of `key` before `expired_at` no longer counts."""

    order: ClassVar[Order] = "gossip"

    store: FactsStored
    key: str
    expired_at: str

    def apply(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        found = [self._identify(tx, number, new) for number, new in enumerate(self.store.facts)]
        fresh = tuple(one for one in found if isinstance(one, RevisionContent))
        stored = iter(structs.replace(self.store, facts=fresh).apply(tx, log))
        return [one if isinstance(one, StoredFact) else next(stored) for one in found]

    def _identify(self, tx: Tx, number: int, new: RevisionContent) -> RevisionContent | StoredFact:
        """The fact to store, with its id, or the answer if it is there already."""
        fact_id = ids.uuid8(f"{self.key} {number}")
        while (held := tx.execute("SELECT erased_at FROM fact WHERE id = ?", (fact_id,)).fetchone()) is not None:
            since: Any = value(tx, "SELECT min(ts) FROM transactions WHERE subject = ?", (fact_id,))
            if since is not None and since <= self.expired_at:
                fact_id = ids.uuid8(f"{self.key} {fact_id}")
                continue
            if held[0] is not None:
                raise Conflict("this request was made before, and its fact was forgotten", "use a new key")
            same = [fact for fact in lookup.history(tx, fact_id) if fact.content == new.content]
            if not same:
                raise KeyReused("this Idempotency-Key was used for another request", "use a new one for each request")
            return StoredFact(**structs.asdict(same[-1]), duplicate=True)
        return structs.replace(new, id=fact_id)
