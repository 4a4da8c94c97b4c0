"""The search for facts similar to a newly stored one. It runs after the commit, so it never blocks the writer."""

from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import Any

from msgspec import structs

from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.embed import model_files
from cortex.memory.facts import application_data, lookup
from cortex.memory.facts.counts import is_foreign
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.index.vector_query import VectorFilter
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.model import NEAREST_MAX, ComparedBy, NearbyFact, RevisionContent, StoredFact
from cortex.memory.ops.sources import Sources, open_sources
from cortex.memory.search.vector_filter import build_vector_filter
from cortex.memory.statements import word_overlap
from cortex.memory.statements.word_overlap import COMPARED_CHARS
from cortex.ops.context import Context
from cortex.sessions.kept import kept_sessions
from cortex.settings.project_detection import USER

# Two facts are on the same subject if their cosine is above this. It was tuned on updates that paraphrase the old fact.
# Other embedders have different scales and may be slow, so word overlap is used for them.
_COSINE_MIN = {model_files.ENGLISH.version: 0.3, model_files.MULTILINGUAL.version: 0.55}
# Very recent facts have no vectors yet, so up to _UNEMBEDDED_MAX of them are embedded here. The first store of a
# process embeds up to _UNEMBEDDED_SCANNED_MAX, because no background thread has run yet.
_UNEMBEDDED_MAX = 4
_UNEMBEDDED_SCANNED_MAX = 50
# Above any sum of word overlap and cosine.
_NEAR_DUPLICATE_SCORE = 3.0

_Scored = tuple[float, NearbyFact]


def should_compare(ctx: Context, fact: RevisionContent | StoredFact, now: str) -> bool:
    """Decide whether to look for similar facts by default. Episodes, turns, items and bulk loads skip it."""
    if fact.thread is not None or fact.type in (kept_sessions.TYPE, *application_data.TYPES):
        return False
    if ctx.caller.face == "mcp":
        return True
    return ctx.store_pace.admit((ctx.caller.actor, ctx.reach.patterns), datetime.fromisoformat(now).timestamp())


def choose_method(ctx: Context, content: str) -> ComparedBy:
    """Choose semantic comparison if a suitable model is loaded, and word overlap otherwise.

    An MCP server loads the model for this, because it needs the model to embed the fact anyway.
    """
    embedder = ctx.semantic_index.embedder
    is_ready = embedder.loaded or (ctx.caller.face == "mcp" and embedder.explain_unavailable() is None)
    if not is_ready or embedder.name not in _COSINE_MIN:
        return "words"
    # The English model gives similar vectors to any two texts in another language.
    foreign = embedder.name == model_files.ENGLISH.version and is_foreign(content[:COMPARED_CHARS])
    return "words" if foreign else "meaning"


async def add_nearest(ctx: Context, fact: StoredFact, from_server: Sequence[NearbyFact] = ()) -> StoredFact:
    """List the facts that this one may repeat or contradict, from the caller's databases and `from_server`.

    The fact is already stored, so a failure only adds a note.
    """
    notes = list(fact.notes)
    scored: list[_Scored] = []
    methods: list[ComparedBy] = []
    try:
        sources = await open_sources(ctx)
    except CortexError as error:
        notes.append(f"Not compared with private facts ({error.kind}).")
        sources = Sources((ctx,))
    for source in sources.contexts:
        cosines = None
        try:
            if fact.compared_by == "meaning":
                cosines = await _find_semantic_matches(source, fact)
        except CortexError as error:
            notes.append(f"Semantic comparison was skipped ({error.kind}).")
        try:
            scored += await source.database.read(partial(_read_nearest, ctx=source, fact=fact, cosines=cosines))
            scored += await _score_server_facts(source, fact, from_server, has_cosines=cosines is not None)
            methods.append("words" if cosines is None else "meaning")
        except CortexError as error:
            notes.append(f"Not compared with {'other' if source is ctx else 'private'} facts ({error.kind}).")
    if not methods:
        return structs.replace(fact, compared_by=None, notes=notes)
    ended = {old.id for old in fact.replaced}  # A fact replaced at a future time is still current.
    scored.sort(key=lambda pair: pair[0], reverse=True)
    nearest = list({other.id: other for _, other in scored if other.id not in ended}.values())
    return structs.replace(
        fact, nearest=nearest[:NEAREST_MAX], compared_by=methods[0], notes=list(dict.fromkeys(notes))
    )


async def _score_server_facts(
    ctx: Context, fact: StoredFact, others: Sequence[NearbyFact], *, has_cosines: bool
) -> list[_Scored]:
    """Score a server's facts on the same scale as the local ones."""
    embed = ctx.semantic_index.embedder.embed_query
    scored = []
    for other in others:
        score = word_overlap.score_overlaps(fact.content, [(0, other.content)], lenient=not has_cosines).get(0, 0)
        if has_cosines:
            score += float(await embed(fact.content[:COMPARED_CHARS]) @ await embed(other.content))
        scored.append((score, other))
    return scored


async def _find_semantic_matches(ctx: Context, fact: StoredFact) -> dict[int, float] | None:
    """Return the cosines of similar revisions. Return None if the stored vectors come from a different embedder."""
    index = ctx.semantic_index
    text = fact.content[:COMPARED_CHARS]
    cosine_min = _COSINE_MIN[index.embedder.name or ""]
    limit = _UNEMBEDDED_MAX if index.embedder.loaded else _UNEMBEDDED_SCANNED_MAX
    near = await index.prepare_search(text, alike=False)

    def read(tx: Tx) -> tuple[dict[int, float] | None, dict[int, str]]:
        if index.find_foreign_embedder(tx) is not None:
            return None, {}
        condition = _filter_others(tx, ctx, fact, _build_filters(tx, ctx, fact))
        if not condition.projects:
            return {}, {}
        return {hit.revision_id: hit.cosine for hit in near(tx, PASSAGE, NEAREST_MAX, condition)}, _read_unembedded(
            tx, condition, limit
        )

    cosines, unembedded = await ctx.database.read(read)
    if cosines is None:
        return None
    for row_id, other in unembedded.items():
        # The embedder has both vectors cached if the facts were compared when they were stored.
        cosines[row_id] = float(await index.embedder.embed_query(text) @ await index.embedder.embed_query(other))
    return {row_id: cosine for row_id, cosine in cosines.items() if cosine >= cosine_min}


def _read_unembedded(tx: Tx, condition: VectorFilter, limit: int) -> dict[int, str]:
    rows: Any = tx.execute(
        f"SELECT r.id, substr(r.content, 1, {COMPARED_CHARS}) FROM (SELECT revision_id FROM pending"
        f" WHERE task = {PASSAGE} ORDER BY revision_id DESC LIMIT {_UNEMBEDDED_SCANNED_MAX}) AS w"
        " CROSS JOIN revision AS r ON r.id = w.revision_id CROSS JOIN project AS p ON p.id = r.project_id"
        f" WHERE {condition.sql} ORDER BY r.id DESC LIMIT {limit}",
        condition.bindings,
    )
    return dict(rows)


def _read_nearest(tx: Tx, ctx: Context, fact: StoredFact, cosines: dict[int, float] | None) -> list[_Scored]:
    """Read one database's most similar facts. The score is the sum of word overlap and cosine."""
    filters = _build_filters(tx, ctx, fact)
    condition = _filter_others(tx, ctx, fact, filters)
    if not condition.projects:
        return []  # the database has none of the projects
    overlaps = word_overlap.find_overlapping(tx, fact.content, condition, lenient=cosines is None)
    cosines = cosines or {}
    scores = {row: overlaps.get(row, 0) + cosines.get(row, 0) for row in overlaps | cosines}
    # Near duplicates are found among facts of any age, so the search by words may have missed them.
    scored = [(_NEAR_DUPLICATE_SCORE, other) for other in gated.read_nearby(tx, filters.reader, fact.similar_to)]
    # Filter again: the cosines come from an earlier snapshot, and a forgotten fact's row id may have been reused.
    query = f"SELECT r.fact_id {lookup.FROM} WHERE r.id = :row AND {condition.sql}"
    for row in sorted(scores, key=lambda row: (scores[row], row), reverse=True)[:NEAREST_MAX]:
        fact_ids = [str(each) for (each,) in tx.execute(query, {**condition.bindings, "row": row})]
        scored += [(scores[row], other) for other in gated.read_nearby(tx, filters.reader, fact_ids)]
    return scored


def _choose_projects(ctx: Context, fact: StoredFact) -> tuple[str, ...]:
    """Return the projects that a fact is compared with. An application's users are kept apart."""
    project = ctx.caller.project if fact.project == USER else fact.project
    return (fact.project,) if is_user_project(project) else (USER, project)


def _build_filters(tx: Tx, ctx: Context, fact: StoredFact) -> Filters:
    names = tuple(name for name in _choose_projects(ctx, fact) if name != USER or not ctx.hides_user)
    return Filters(reader=ctx.describe_reader("asked"), projects=names, sessions="without").adapt_to(tx)


def _filter_others(tx: Tx, ctx: Context, fact: StoredFact, filters: Filters) -> VectorFilter:
    view = TimeView(as_of=compute_effective_now(tx, ctx.now()))
    condition = build_vector_filter(filters, view, filters.find_project_numbers(tx))
    return structs.replace(
        condition, sql=f"{condition.sql} AND r.fact_id <> :own", bindings={**condition.bindings, "own": fact.id}
    )
