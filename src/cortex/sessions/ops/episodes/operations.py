"""The operations on episodes and patterns."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import cast

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.base.anchors import is_within
from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, Sensitive, TooLarge
from cortex.memory.anchors import stored
from cortex.memory.facts import lookup
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.labels import has_state, list_doubts
from cortex.memory.gate.reader import EVIDENCE_READER
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import Fact
from cortex.memory.ops.anchor_states import load_code_jobs
from cortex.memory.ops.facts import write, write_guard
from cortex.memory.ops.sources import Sources, open_sources
from cortex.ops import fields, refuse_secrets
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Output, Private, Remote, Serving, Steps, Tool, operation
from cortex.sessions.episodes import changes, model, queries
from cortex.sessions.episodes.evidence import list_stems, select_evidence
from cortex.sessions.episodes.model import (
    EPISODE,
    PATTERN,
    Episode,
    EpisodeData,
    OutcomeBasis,
    PatternData,
    WorkPattern,
    read_episode,
    read_pattern,
)
from cortex.sessions.episodes.patterns import (
    EpisodeGroup,
    group_episodes,
    rank_pattern,
    recount_pattern,
    summarize_group,
)
from cortex.sessions.kept.kept_sessions import read_title
from cortex.sessions.ops.episodes import messages
from cortex.trust.admission.policy import is_reviewed

# Grouping time is quadratic in the number of episodes that are not yet in a pattern.
GROUPED_EPISODES_MAX = 500
DRAWING_ATTEMPTS_MAX = 4


@operation(
    "episode.record",
    effect="write",
    runs_on="project",
    order="gossip",
    method="record_episode",
    cli=(Cli("episode record TASK", rename={"lessons": "lesson", "patterns": "pattern", "tags": "tag"}),),
    mcp=Tool("all", "Record an episode", hidden=("allow_secret",)),
    http=("POST /v1/episodes",),
    output=Output(text=messages.format_recorded),
    access=Access(confined=True),
    serving=Serving(growing=True),
    steps=Steps(labels="new"),
    private=Private(route="record_episode"),
)
async def record_episode(ctx: Context, request: messages.RecordEpisode) -> messages.RecordedEpisode:
    """Record how a task went: the code touched, outcome and lessons.

    Similar episodes are grouped into a pattern. A later episode with the same `key` replaces the earlier one.
    """
    return await store_episode(ctx, request, "stated")


async def store_episode(ctx: Context, request: messages.RecordEpisode, basis: OutcomeBasis) -> messages.RecordedEpisode:
    """Store an episode and update the patterns. Work sessions call this when they end."""
    project = fields.project_name(ctx, request.project)
    shared = ctx
    if ctx.caller.grant.key is None and await ctx.private.keeps_episodes():
        ctx = await ctx.private.open(ctx)
    followed = [await _find_followed_pattern(ctx, shared, name, project) for name in request.patterns]
    units = await _list_units(shared, request)
    data = EpisodeData(
        task=request.task, outcome=request.outcome, units=units, lessons=request.lessons, patterns=followed, basis=basis
    )
    new = write.StoreFact(
        content=data.format_content(),
        type=model.EPISODE,
        # Use a unique key, so that repeating a task records a second episode and is not treated as a duplicate.
        key=request.key or f"episode {shorten_id(ctx.new_id())}",
        meta={model.EPISODE: msgspec.to_builtins(data)},
        tags=request.tags,
        valid_from=request.valid_from,
        project=project,
        allow_secret=request.allow_secret,
    )
    new.check()
    notes = await write_guard.note_first_shares(ctx, [project])
    fact = cast("Fact", await write.store.run(ctx, new))
    await _update_patterns(ctx, project)
    supported = [pattern for pattern in await _read_patterns(ctx, (project,)) if fact.id in pattern.evidence]
    return messages.RecordedEpisode(**structs.asdict(model.read_episode(fact)), evidence_for=supported, notes=notes)


@operation(
    "episode.list",
    effect="read",
    runs_on="project",
    method="list_episodes",
    returns="episodes",
    cli=(Cli("episode list [QUERY]"),),
    mcp=Tool("all", "List episodes"),
    http=("GET /v1/episodes",),
    output=Output(text=messages.format_episodes),
    access=Access(confined=True),
    private=Private(route="episodes"),
    remote=Remote(on_client="episodes", outage_flag="incomplete"),
)
async def list_episodes(ctx: Context, request: messages.ListEpisodes) -> messages.EpisodeList:
    """List episodes, the records of past tasks, newest first."""
    filters = _build_filters(ctx, fields.list_projects(ctx, request.project, every=request.all_projects))
    place = request.at and ctx.caller.locate_place(request.at)

    def read(sources: list[FactSource], _now: str) -> messages.EpisodeList:
        tx = sources[0].tx
        view = TimeView(compute_effective_now(tx, ctx.now()))
        facts = changes.read_candidates(FactSource(tx, filters.adapt_to(tx)), view, place or "", sources[-1])
        if query := request.query:
            facts = (one for one in facts if _has_words(model.read_episode(one), query, read_title(one.content)))
        episodes = changes.find_changes(facts, place) if place else map(model.read_titled_episode, facts)
        wanted = (one for one in episodes if request.outcome in (None, one.outcome))
        return messages.EpisodeList(episodes=list(islice(wanted, request.limit)))

    sources = await open_sources(ctx) if place and ctx.local_projects is None else Sources((ctx,))
    return await sources.read(filters, read)


@operation(
    "pattern.list",
    effect="read",
    runs_on="project",
    method="list_patterns",
    returns="patterns",
    cli=(Cli("pattern list [QUERY]"),),
    mcp=Tool("all", "List patterns"),
    http=("GET /v1/patterns",),
    output=Output(text=messages.format_patterns),
    access=Access(confined=True),
    private=Private(route="patterns"),
    remote=Remote(outage_flag="incomplete"),
)
async def list_patterns(ctx: Context, request: messages.ListPatterns) -> messages.PatternList:
    """List patterns with their evidence and success rate.

    A pattern summarizes similar episodes. Successful, recently used patterns come first. Unused ones lose rank but are
    kept.
    """
    patterns = await _read_patterns(ctx, fields.list_projects(ctx, request.project, every=request.all_projects))
    if place := request.at:
        patterns = [one for one in patterns if any(is_within(unit, place) for unit in one.units)]
    return messages.PatternList(patterns=[one for one in patterns if _has_words(one, request.query)][: request.limit])


@operation(
    "pattern.draw",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="draw_patterns",
    returns="patterns",
    cli=(Cli("pattern draw"),),
    mcp=Tool("all", "Derive patterns", idempotent=True),
    http=("POST /v1/patterns/draw",),
    output=Output(text=messages.format_patterns),
    access=Access(confined=True),
    serving=Serving(growing=True),
    private=Private(route="patterns"),
)
async def draw_patterns(ctx: Context, request: messages.DrawPatterns) -> messages.PatternList:
    """Derive patterns from similar episodes.

    Recording an episode does this too. Run it after importing, retracting or forgetting episodes.
    """
    project = fields.project_name(ctx, request.project)
    if not ctx.caller.is_person and await ctx.database.read(lambda tx: is_reviewed(tx, project)):
        raise Forbidden(f"cannot derive patterns: the project {project} is reviewed", "ask a maintainer")
    await _update_patterns(ctx, project)
    return messages.PatternList(patterns=(await _read_patterns(ctx, (project,)))[: limits.PAGE_DEFAULT])


OPERATIONS = (record_episode, list_episodes, list_patterns, draw_patterns)


def _build_filters(ctx: Context, projects: tuple[str, ...] | None) -> Filters:
    """Other people's proposals are left out, because `vfs history` shows episodes unasked."""
    return fields.filters(ctx, "asked", projects).withhold("another's proposal")


async def _list_units(ctx: Context, request: messages.RecordEpisode) -> list[str]:
    """List the symbols that an episode touched.

    Symbols named in the request are not validated: the task may have removed them, or may have run on another machine.
    """
    units = request.at or []
    if request.since or (request.at is None and ctx.caller.folder and ctx.settings.code_enabled != "off"):
        touched = await load_code_jobs(ctx).list_touched(request.since)
        units = [address for address in touched if not refuse_secrets.holds_secret(address)]
    return list(dict.fromkeys(units))[: model.EPISODE_UNITS_MAX]


async def _find_followed_pattern(ctx: Context, shared: Context, name: str, project: str) -> str:
    """Find a pattern in the episode's database. A private episode may also have followed a shared pattern."""
    with suppress(NotFound):
        return await ctx.database.read(lambda tx: _find_pattern(tx, ctx, name, project))
    return await shared.database.read(lambda tx: _find_pattern(tx, shared, name, project))


def _find_pattern(tx: Tx, ctx: Context, name: str, project: str) -> str:
    fact = lookup.get_current(tx, lookup.resolve(tx, name, ctx.reach))
    if (fact.type, fact.project) != (model.PATTERN, project):
        raise Invalid(f"fact {name} is not a pattern of the project {project}", "`cortex pattern list` shows them")
    return fact.id


async def _read_patterns(ctx: Context, projects: tuple[str, ...] | None) -> list[WorkPattern]:
    """Read the patterns in order of rank. Their stored statistics may be outdated, so recount the evidence."""

    def read(tx: Tx) -> Iterator[WorkPattern]:
        now = compute_effective_now(tx, ctx.now())
        filters = _build_filters(ctx, projects)
        filters = filters.change_reader(withheld=filters.reader.withheld - {"source withheld"})  # it is recounted below
        facts = list(queries.read_facts(tx, model.PATTERN, filters.adapt_to(tx), TimeView(now)))
        for project in dict.fromkeys(fact.project for fact in facts):
            counted, local_ids = _read_evidence(tx, project, now)
            by_id = {episode.id: episode for episode in counted}
            for fact in (one for one in facts if one.project == project):
                data = model.read_pattern(fact)
                cited = (local_ids.get(one, one) for one in data.evidence)
                if data.evidence:
                    data = recount_pattern(fact, [by_id[one] for one in cited if one in by_id])
                if data.evidence or not model.is_derived_pattern(fact):
                    shown = {**structs.asdict(data), "rank": rank_pattern(data, now), "caveats": list_doubts(fact)}
                    yield WorkPattern(**shown, id=fact.id, project=project)

    return sorted(await ctx.database.read(lambda tx: list(read(tx))), key=lambda pattern: -pattern.rank)


def _has_words(item: Episode | PatternData, query: str | None, title: str = "") -> bool:
    text = " ".join([title, item.task, *item.lessons, *item.units])
    return query is None or not list_stems(query).isdisjoint(list_stems(text))


async def _update_patterns(ctx: Context, project: str) -> None:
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


def _read_evidence(tx: Tx, project: str, now: str) -> tuple[list[Episode], dict[str, str]]:
    """Read the episodes that count as evidence, oldest first. Also map the old ids of imported ones to local ids."""
    filters = Filters(reader=EVIDENCE_READER, projects=(project,)).adapt_to(tx)
    facts = list(queries.read_facts(tx, EPISODE, filters, TimeView(compute_effective_now(tx, now))))
    return select_evidence(map(read_episode, facts)), queries.map_imported_ids(facts)


def _plan_changes(tx: Tx, project: str, now: str) -> list[write.StoreFact | write.ReviseFact]:
    counted, local_ids = _read_evidence(tx, project, now)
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
