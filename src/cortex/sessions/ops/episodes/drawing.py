"""Updates a project's patterns from its episodes."""

from contextlib import suppress

import msgspec

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.errors import Conflict, NotFound, Sensitive, TooLarge
from cortex.memory.anchors import stored
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.labels import has_state
from cortex.memory.gate.reader import EVIDENCE_READER
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import Fact
from cortex.memory.ops.facts import write
from cortex.ops.context import Context
from cortex.sessions.episodes import queries
from cortex.sessions.episodes.evidence import select_evidence
from cortex.sessions.episodes.model import EPISODE, PATTERN, Episode, read_episode, read_pattern
from cortex.sessions.episodes.patterns import EpisodeGroup, group_episodes, recount_pattern, summarize_group
from cortex.trust.admission.policy import is_reviewed

# Grouping time is quadratic in the number of episodes that are not yet in a pattern.
GROUPED_EPISODES_MAX = 500
DRAWING_ATTEMPTS_MAX = 4


async def update_patterns(ctx: Context, project: str) -> None:
    """Store the new patterns, and revise those whose evidence changed. A reviewed project needs a maintainer."""
    if not ctx.caller.is_person and await ctx.database.read(lambda tx: is_reviewed(tx, project)):
        return
    for _ in range(DRAWING_ATTEMPTS_MAX):
        try:
            for change in await ctx.database.read(lambda tx: _plan_changes(tx, project, ctx.now())):
                # A secret that was allowed in an episode is not copied into a pattern.
                with suppress(Sensitive, TooLarge):
                    await (write.store if isinstance(change, write.StoreFact) else write.revise).run(ctx, change)
        except Conflict, NotFound:  # Another process changed a pattern concurrently.
            continue
        return


def read_evidence(tx: Tx, project: str, now: str) -> tuple[list[Episode], dict[str, str]]:
    """Read the episodes that count as evidence, oldest first. Also map the old ids of imported ones to local ids."""
    filters = Filters(reader=EVIDENCE_READER, projects=(project,)).adapt_to(tx)
    facts = list(queries.read_facts(tx, EPISODE, filters, TimeView(compute_effective_now(tx, now))))
    return select_evidence(map(read_episode, facts)), queries.map_imported_ids(facts)


def _plan_changes(tx: Tx, project: str, now: str) -> list[write.StoreFact | write.ReviseFact]:
    counted, local_ids = read_evidence(tx, project, now)
    patterns = [fact for fact in queries.read_all_patterns(tx, project) if not has_state(fact, "proposed")]
    # Two processes may derive the same pattern at once. Both use the same fact key, so keep only the later fact.
    drawn = {fact.id: fact for fact in {one.key or one.id: one for one in patterns}.values()}
    evidence = {fact.id: [local_ids.get(one, one) for one in read_pattern(fact).evidence] for fact in drawn.values()}
    cited = {one for ids in evidence.values() for one in ids}
    episodes = [one for one in counted if one.id in cited]
    episodes += [one for one in counted if one.id not in cited][-GROUPED_EPISODES_MAX:]
    changes = (
        _plan_revision(drawn[group.pattern_id], group) if group.pattern_id else _plan_store(project, group)
        for group in group_episodes(episodes, evidence)
    )
    return [change for change in changes if change is not None]


def _plan_store(project: str, group: EpisodeGroup) -> write.StoreFact | None:
    if not group.is_pattern:
        return None
    data = summarize_group(group)
    return write.StoreFact(
        content=data.format_content(),
        type=PATTERN,
        key=f"pattern {shorten_id(data.evidence[0])}",
        meta={PATTERN: msgspec.to_builtins(data)},
        confidence="inferred",
        project=project,
        at=[],
        compare=False,
    )


def _plan_revision(fact: Fact, group: EpisodeGroup) -> write.ReviseFact | None:
    """Plan the revision of a pattern. A retracted pattern stays retracted, and a manually edited text is preserved."""
    before = read_pattern(fact)
    if fact.retired_at is not None or fact.verdict == "disputed":  # a revision would discard the votes against it
        return None
    is_rewritten = fact.content != before.format_content()
    data = recount_pattern(fact, group.episodes) if is_rewritten or not group.episodes else summarize_group(group)
    if data == before:
        return None
    return write.ReviseFact(
        id=fact.id,
        content=None if is_rewritten else data.format_content(),
        meta={**(fact.meta or {}), PATTERN: msgspec.to_builtins(data)},
        at=None if stored.read_records(fact.meta) else [],
        if_revision=fact.revision,
    )
