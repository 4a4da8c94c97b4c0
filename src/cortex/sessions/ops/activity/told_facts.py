"""The operation that looks up the fact texts for the ids in an activity record."""

from msgspec import structs

from cortex.base import excerpts, limits, token_count
from cortex.base.quoting import abridge
from cortex.db.connect import Tx
from cortex.memory.gate import gated
from cortex.memory.gate.labels import list_doubts
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import Fact, is_resolved_false
from cortex.memory.versions import replacements, slots
from cortex.ops.context import Context
from cortex.ops.operation import Access, Private, operation
from cortex.sessions.ops.activity.model import FactState, LookUpToldFacts, ToldFact, ToldFacts, ToldRevision

TOLD_CHARS_MAX = limits.RECALL_FACT_CHARS


@operation(
    "activity.facts",
    effect="read",
    runs_on="project",
    method="activity_facts",
    positional=("revisions",),
    http=("POST /v1/activity/facts",),
    access=Access(confined=True),
    private=Private(route="shown_facts"),
    example={"revisions": [{"id": "019b7a3c-52e1-7d40-9a6b-1c0e4f3a9c2e", "revision": 1}]},
)
async def look_up_told_facts(ctx: Context, request: LookUpToldFacts) -> ToldFacts:
    """Look up fact revisions that an agent was shown, with their present state.

    Hooks record only fact ids, on the client's machine. A client that uses a server calls this to get the texts.
    """
    reader = ctx.describe_reader("maintenance").admit_turns()
    fact_ids = {revision.id for revision in request.revisions}

    def read(tx: Tx) -> ToldFacts:
        now = compute_effective_now(tx, ctx.now())
        histories = {fact_id: gated.read_history(tx, reader, fact_id) for fact_id in fact_ids}
        return ToldFacts(facts=[_describe_revision(tx, ctx, histories[one.id], one, now) for one in request.revisions])

    return await ctx.database.read(read)


def _describe_revision(tx: Tx, ctx: Context, history: list[Fact], wanted: ToldRevision, now: str) -> ToldFact | None:
    if not history:
        return None
    shown = _find_revision(history, wanted)
    latest = history[-1]
    state, successor = _read_state(tx, ctx, shown or latest, latest, now)
    fact = ToldFact(
        id=latest.id,
        revision=wanted.revision,
        project=latest.project,
        type=latest.type,
        content="",
        tokens=0,
        state="unknown",
        replaced_by=successor,
        private=ctx.settings.is_private_file,
        caveats=[] if state == "false" else list_doubts(latest),
    )
    if shown is None:
        return fact
    sent = excerpts.join_spans(shown.content, excerpts.merge_spans(wanted.spans)) if wanted.spans else shown.content
    content = abridge(sent, TOLD_CHARS_MAX)
    tokens = token_count.count(sent)
    return structs.replace(fact, revision=shown.revision, type=shown.type, content=content, tokens=tokens, state=state)


def _find_revision(history: list[Fact], wanted: ToldRevision) -> Fact | None:
    """Find a revision, preferably by time: a sync may renumber revisions, and a restore reuses numbers."""
    if not wanted.revision:
        return next((fact for fact in reversed(history) if fact.recorded_at <= wanted.at), history[0])
    same_time = [fact for fact in history if fact.recorded_at == wanted.recorded_at]
    numbered = (fact for fact in same_time or history if fact.revision == wanted.revision)
    if same_time:
        return next(numbered, same_time[-1])
    return next((fact for fact in numbered if not wanted.recorded_at or fact.recorded_at < wanted.recorded_at), None)


def _read_state(tx: Tx, ctx: Context, shown: Fact, latest: Fact, now: str) -> tuple[FactState, str | None]:
    """Return a revision's state, and its replacement's id if the caller may see that replacement."""
    if latest.retired_at is not None:
        return "retracted", None
    if replacements.read_link(latest) is not None:
        successor = replacements.find_successor(tx, latest, ctx.reach)
        return "replaced", successor.id if successor else None
    if latest.valid_until is not None and latest.valid_until <= now:
        return "expired", None
    holder = slots.find_current_id(tx, latest.project, latest.key, now, None)
    if holder not in (None, latest.id) and latest.valid_from <= now:
        return "replaced", holder
    if any(is_resolved_false(fact) for fact in (shown, latest) if fact.content == shown.content):
        return "false", None
    return "current" if shown.content == latest.content else "revised", None
