"""Detection of stale facts for `list`, by the same rules as `audit`."""

from typing import NamedTuple

from msgspec import structs

from cortex.base import times
from cortex.documents.formats import document_names
from cortex.memory.anchors import gone, stored
from cortex.memory.audit import audit_rules
from cortex.memory.gate.filters import Filters, Staleness
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.ops.anchor_states import attach_to_all
from cortex.ops import refuse_secrets
from cortex.ops.context import Context

_DAY_SECONDS = 86_400


class StaleFacts(NamedTuple):
    """The SQL part of the staleness test, and the number of facts whose code could not be checked."""

    staleness: Staleness
    unchecked: int

    def narrow(self, filters: Filters) -> Filters:
        return structs.replace(filters, stale=self.staleness).withhold("false")

    def includes(self, fact: Fact) -> bool:
        """Check whether a fact that matched `narrow` is stale. Junk and facts from documents never go stale by age."""
        if fact.id in self.staleness.outdated_ids:
            return True
        if document_names.find_document(fact.key, fact.source):
            return False
        audited = audit_rules.make_audited_text(
            id=fact.id,
            project=fact.project,
            texts=dict(refuse_secrets.texts(fact)),
            actor=fact.actor,
            since=fact.valid_from,
            until=fact.valid_until,
            recorded_at=fact.recorded_at,
            holds=False,
        )
        return audited.junk is None


async def find_stale(ctx: Context, filters: Filters, view: TimeView) -> StaleFacts:
    anchored = await ctx.database.read(lambda tx: stored.find_anchored(tx, filters, view))
    checked = await attach_to_all(ctx, anchored, wait=True)
    outdated = frozenset(fact.id for fact in checked if any(anchor.is_outdated for anchor in fact.anchors))
    outdated = outdated.union(gone.FOUND.get())
    unchecked = {fact.id for fact in checked if any(anchor.state == "unchecked" for anchor in fact.anchors)}
    recorded_by = times.add_seconds(ctx.now(), seconds=-audit_rules.FLAW_OLD_DAYS * _DAY_SECONDS)
    return StaleFacts(Staleness(outdated, recorded_by), len(unchecked - outdated))
