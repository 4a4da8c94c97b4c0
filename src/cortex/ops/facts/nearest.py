"""The search for facts similar to a newly stored one. It runs after the commit, so it never blocks the writer."""

from dataclasses import replace
from datetime import datetime
from typing import Any

from msgspec import structs

from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory import kept_sessions, lookup, projects
from cortex.memory.language_share import is_foreign
from cortex.memory.model import NEAREST_MAX, ComparedBy, NearbyFact, RevisionContent, StoredFact
from cortex.memory.nearest import word_overlap
from cortex.memory.nearest.word_overlap import COMPARED_CHARS
from cortex.memory.search.vector_filter import build_vector_filter
from cortex.memory.time_view import TimeView, compute_effective_now
from cortex.ops.context import Context
from cortex.retrieval.embed import model_files
from cortex.retrieval.index.vector_query import VectorFilter
from cortex.retrieval.index.vector_store import PASSAGE
from cortex.settings.project_detection import USER

# Two facts are on the same subject if their cosine is above this. It was tuned on updates that paraphrase the old fact.
# Other embedders have different scales and may be slow, so word overlap is used for them.
_COSINE_MIN = {model_files.ENGLISH.version: 0.3, model_files.MULTILINGUAL.version: 0.55}
# Very recent facts have no vectors yet, so up to _UNEMBEDDED_MAX of them are embedded here. The first store of a
# process embeds up to _UNEMBEDDED_SCANNED_MAX, because no background thread has run yet.
_UNEMBEDDED_MAX = 4
_UNEMBEDDED_SCANNED_MAX = 50


def should_compare(ctx: Context, fact: RevisionContent, now: str) -> bool:
    """Decide whether to look for similar facts by default. Episodes, conversation turns and bulk loads skip it."""
    if fact.thread is not None or fact.type == kept_sessions.TYPE:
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


async def add_nearest(ctx: Context, fact: StoredFact) -> StoredFact:
    """List the facts that this one may repeat or contradict. It is already stored, so a failure only adds a note."""
    try:
        cosines = await _find_semantic_matches(ctx, fact) if fact.compared_by == "meaning" else None
    except CortexError as error:
        cosines, fact = (
            None,
            structs.replace(fact, notes=[*fact.notes, f"Semantic comparison was skipped ({error.kind})."]),
        )
    try:
        nearest = await ctx.database.read(lambda tx: _read_nearest(tx, ctx, fact, cosines))
    except CortexError as error:
        return structs.replace(
            fact, compared_by=None, notes=[*fact.notes, f"Not compared with other facts ({error.kind})."]
        )
    return structs.replace(fact, nearest=nearest, compared_by="words" if cosines is None else "meaning")


async def _find_semantic_matches(ctx: Context, fact: StoredFact) -> dict[int, float] | None:
    """Return the cosines of similar revisions. Return None if the stored vectors come from a different embedder."""
    index, text = ctx.semantic_index, fact.content[:COMPARED_CHARS]
    cosine_min = _COSINE_MIN[index.embedder.name or ""]
    limit = _UNEMBEDDED_MAX if index.embedder.loaded else _UNEMBEDDED_SCANNED_MAX
    near = await index.prepare_search(text, alike=False)

    def read(tx: Tx) -> tuple[dict[int, float] | None, dict[int, str]]:
        if index.find_foreign_embedder(tx) is not None:
            return None, {}
        condition = _filter_others(tx, ctx, fact)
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


def _read_nearest(tx: Tx, ctx: Context, fact: StoredFact, cosines: dict[int, float] | None) -> list[NearbyFact]:
    """Read the most similar facts: near duplicates first, then by the sum of word overlap and cosine."""
    condition = _filter_others(tx, ctx, fact)
    if not condition.projects:
        return []  # its project was renamed just now
    overlaps = word_overlap.find_overlapping(tx, fact.content, condition, lenient=cosines is None)
    cosines = cosines or {}
    rows = sorted(overlaps | cosines, key=lambda row: (overlaps.get(row, 0) + cosines.get(row, 0), row), reverse=True)
    # Filter again: the cosines come from an earlier snapshot, and a forgotten fact's row id may have been reused.
    query = f"SELECT r.fact_id {lookup.FROM} WHERE r.id = :row AND {condition.sql}"
    fact_ids = [
        str(each) for row in rows[:NEAREST_MAX] for (each,) in tx.execute(query, {**condition.bindings, "row": row})
    ]
    ended = {old.id for old in fact.replaced}  # A fact replaced at a future time is still current.
    return lookup.read_nearby(tx, dict.fromkeys(one for one in [*fact.similar_to, *fact_ids] if one not in ended))[
        :NEAREST_MAX
    ]


def _filter_others(tx: Tx, ctx: Context, fact: StoredFact) -> VectorFilter:
    names = (USER, ctx.caller.project if fact.project == USER else fact.project)
    filters = lookup.Filters(projects=names, reach=ctx.reach, sessions="without", hide_false=True)
    view = TimeView(as_of=compute_effective_now(tx, ctx.now()))
    condition = build_vector_filter(filters, view, projects.find_numbers(tx, names, ctx.reach))
    return replace(
        condition, sql=f"{condition.sql} AND r.fact_id <> :own", bindings={**condition.bindings, "own": fact.id}
    )
