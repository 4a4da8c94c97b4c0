"""The nearest facts in the answer to a store. They are read after the commit, so that the writer waits for nothing."""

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
from cortex.memory.search.vector_filter import vector_filter
from cortex.memory.time_view import TimeView, effective_now
from cortex.ops.context import Context
from cortex.retrieval.embed import model_files
from cortex.retrieval.index.vector_query import VectorFilter
from cortex.retrieval.index.vector_store import PASSAGE
from cortex.settings.project_detection import USER

# From which cosine two facts are about the same thing, set on updates in other words than the facts that they
# replace. Other embedders have other scales, and may be slow: with them facts are compared by words.
_COSINE_MIN = {model_files.ENGLISH.version: 0.3, model_files.MULTILINGUAL.version: 0.55}
# Facts that were stored a moment before have no vectors yet. So many of them are embedded here; in the
# first store of a process all that are looked at, since no background thread has run yet.
_UNEMBEDDED_MAX = 4
_UNEMBEDDED_LOOKED = 50


def should_compare(ctx: Context, fact: RevisionContent, now: str) -> bool:
    """Whether to look for the nearest facts where the request does not say: not for events, nor for a bulk load."""
    if fact.thread is not None or fact.type == kept_sessions.TYPE:
        return False
    if ctx.caller.face == "mcp":
        return True
    return ctx.store_pace.admit((ctx.caller.actor, ctx.reach.patterns), datetime.fromisoformat(now).timestamp())


def choose_method(ctx: Context, content: str) -> ComparedBy:
    """By meaning where a model is loaded that can judge the text, else by words.

    An MCP server loads the model for this, as it would anyway to embed the fact.
    """
    embedder = ctx.semantic_index.embedder
    is_ready = embedder.loaded or (ctx.caller.face == "mcp" and embedder.unavailable_reason() is None)
    if not is_ready or embedder.name not in _COSINE_MIN:
        return "words"
    # To the English model any two texts of another language look alike.
    foreign = embedder.name == model_files.ENGLISH.version and is_foreign(content[:COMPARED_CHARS])
    return "words" if foreign else "meaning"


async def add_nearest(ctx: Context, fact: StoredFact) -> StoredFact:
    """The answer with the facts that this one may repeat or contradict. The fact is stored, so a failure is a note."""
    try:
        cosines = await _find_by_meaning(ctx, fact) if fact.compared_by == "meaning" else None
    except CortexError as error:
        cosines, fact = None, structs.replace(fact, notes=[*fact.notes, f"Not compared by meaning ({error.kind})."])
    try:
        nearest = await ctx.database.read(lambda tx: _read_nearest(tx, ctx, fact, cosines))
    except CortexError as error:
        return structs.replace(
            fact, compared_by=None, notes=[*fact.notes, f"Not compared with other facts ({error.kind})."]
        )
    return structs.replace(fact, nearest=nearest, compared_by="words" if cosines is None else "meaning")


async def _find_by_meaning(ctx: Context, fact: StoredFact) -> dict[int, float] | None:
    """The cosines of the revisions that are near enough; None where another embedder made the file's vectors."""
    index, text = ctx.semantic_index, fact.content[:COMPARED_CHARS]
    least = _COSINE_MIN[index.embedder.name or ""]
    limit = _UNEMBEDDED_MAX if index.embedder.loaded else _UNEMBEDDED_LOOKED
    near = await index.nearest(text, alike=False)

    def read(tx: Tx) -> tuple[dict[int, float] | None, dict[int, str]]:
        if index.made_by_another(tx) is not None:
            return None, {}
        narrow = _filter_others(tx, ctx, fact)
        return {hit.revision_id: hit.cosine for hit in near(tx, PASSAGE, NEAREST_MAX, narrow)}, _unembedded(
            tx, narrow, limit
        )

    cosines, unembedded = await ctx.database.read(read)
    if cosines is None:
        return None
    for row_id, other in unembedded.items():
        # The embedder remembers both, if they were compared when they were stored.
        cosines[row_id] = float(await index.embedder.query(text) @ await index.embedder.query(other))
    return {row_id: cosine for row_id, cosine in cosines.items() if cosine >= least}


def _unembedded(tx: Tx, narrow: VectorFilter, limit: int) -> dict[int, str]:
    rows: Any = tx.execute(
        f"SELECT r.id, substr(r.content, 1, {COMPARED_CHARS}) FROM (SELECT revision_id FROM pending"
        f" WHERE task = {PASSAGE} ORDER BY revision_id DESC LIMIT {_UNEMBEDDED_LOOKED}) AS w"
        " CROSS JOIN revision AS r ON r.id = w.revision_id CROSS JOIN project AS p ON p.id = r.project_id"
        f" WHERE {narrow.sql} ORDER BY r.id DESC LIMIT {limit}",
        narrow.bindings,
    )
    return dict(rows)


def _read_nearest(tx: Tx, ctx: Context, fact: StoredFact, cosines: dict[int, float] | None) -> list[NearbyFact]:
    """Near duplicates first, then by the sum of what words and meaning say."""
    narrow = _filter_others(tx, ctx, fact)
    if not narrow.projects:
        return []  # its project was renamed just now
    overlaps = word_overlap.find_overlapping(tx, fact.content, narrow, lenient=cosines is None)
    cosines = cosines or {}
    rows = sorted(overlaps | cosines, key=lambda row: (overlaps.get(row, 0) + cosines.get(row, 0), row), reverse=True)
    # Filtered again: the cosines are of an earlier snapshot, and the row of a forgotten fact may be another's by now.
    read = f"SELECT r.fact_id {lookup.FROM} WHERE r.id = :row AND {narrow.sql}"
    found = [str(each) for row in rows[:NEAREST_MAX] for (each,) in tx.execute(read, {**narrow.bindings, "row": row})]
    ended = {old.id for old in fact.replaced}  # one that ends in the future still holds
    return lookup.read_nearby(tx, dict.fromkeys(one for one in [*fact.similar_to, *found] if one not in ended))[
        :NEAREST_MAX
    ]


def _filter_others(tx: Tx, ctx: Context, fact: StoredFact) -> VectorFilter:
    """The other facts that the caller would recall together with this one."""
    names = (USER, ctx.caller.project if fact.project == USER else fact.project)
    filters = lookup.Filters(projects=names, reach=ctx.reach, sessions="without", hide_false=True)
    view = TimeView(as_of=effective_now(tx, ctx.now()))
    narrow = vector_filter(filters, view, projects.find_numbers(tx, names, ctx.reach))
    return replace(narrow, sql=f"{narrow.sql} AND r.fact_id <> :own", bindings={**narrow.bindings, "own": fact.id})
