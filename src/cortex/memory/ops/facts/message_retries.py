"""Recognizes retried messages. This runs in the write transaction, so two processes never both store one."""

from collections import defaultdict

from msgspec import structs

from cortex.db.connect import Tx
from cortex.documents.stored import file_parts
from cortex.ledger.chain import LogAppender
from cortex.memory.erasure import forgotten_lines
from cortex.memory.facts import lookup
from cortex.memory.gate import labels
from cortex.memory.messages import queries, rules
from cortex.memory.model import RevisionContent, StoredFact, get_fact_fields
from cortex.memory.ops.facts.commands import FactsStored
from cortex.ops.context import Context


class MessagesStored(FactsStored, frozen=True, kw_only=True, tag="messages_stored"):
    """The command that stores a batch without its retries. `hashes` maps identities to what an erasure leaves."""

    hashes: dict[bytes, bytes]

    def apply(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        known = self._find_stored(tx)
        results: dict[int, StoredFact] = {}
        fresh: dict[int, RevisionContent] = {}
        first_positions: dict[bytes, int] = {}
        repeats: dict[int, int] = {}
        for number, new in enumerate(self.facts):
            identity = _identify(new)
            if identity is None:
                fresh[number] = new
            elif identity in known:
                results[number] = StoredFact(**structs.asdict(lookup.get_current(tx, known[identity])), duplicate=True)
            elif forgotten_id := queries.find_forgotten_id(tx, self.hashes[identity]):
                results[number] = _describe_forgotten(new, forgotten_id, log)
            elif identity in first_positions:
                repeats[number] = first_positions[identity]
            else:
                first_positions[identity] = number
                fresh[number] = new
        store = FactsStored(
            actor=self.actor, at=self.at, facts=tuple(fresh.values()), reach=self.reach, hidden=self.hidden
        )
        results.update(zip(fresh, store.apply(tx, log), strict=True))
        results |= {number: structs.replace(results[first], duplicate=True) for number, first in repeats.items()}
        return [self._add_audience(new, results[number]) for number, new in enumerate(self.facts)]

    def _find_stored(self, tx: Tx) -> dict[bytes | None, str]:
        """Map identities to fact ids. Every revision counts, so a retry undoes no edit or retraction."""
        threads = defaultdict(set)
        for new in self.facts:
            if new.thread is not None and (message_id := rules.read_message_id(new.meta)) is not None:
                threads[new.project, new.thread].add(message_id)
        return {
            rules.identify_message(project, thread, content, meta): fact_id
            for (project, thread), ids in threads.items()
            for fact_id, content, meta in queries.list_by_message_ids(tx, project, thread, ids)
        }


def skip_retries(ctx: Context, command: FactsStored) -> MessagesStored:
    secret = file_parts.derive_secret(ctx.node_key) or b""
    identities = filter(None, map(_identify, command.facts))
    hashes = {identity: forgotten_lines.hash_message(secret, identity) for identity in identities}
    return MessagesStored(**structs.asdict(command), hashes=hashes)


def _identify(new: RevisionContent) -> bytes | None:
    return rules.identify_message(new.project, new.thread, new.content, new.meta)


def _describe_forgotten(new: RevisionContent, fact_id: str, log: LogAppender) -> StoredFact:
    """Build a response without any of the message's texts, because a server may save it for an Idempotency-Key."""
    blank = structs.replace(new, content="", tags="[]", key=None, source=None, meta=None, thread=None)
    shown = lookup.decode_row(
        (fact_id, new.project, *get_fact_fields(blank), log.ts, log.ts, 1, log.actor, False, None, None, None)
    )
    return labels.add_state(StoredFact(**shown, duplicate=True), "forgotten")
