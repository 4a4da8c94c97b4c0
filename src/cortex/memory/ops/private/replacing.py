"""Replacing a fact with one in the other database.

Two databases cannot share a transaction. So the checks come first, then the newer fact is written, then the older ones
are ended. Repeating an interrupted request completes it. The shared database never gets a private fact's id.
"""

from contextlib import suppress
from functools import partial

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.request_base import Deadline, Run
from cortex.errors import Conflict, CortexError, Invalid, NotFound, Unauthenticated, Unavailable
from cortex.memory.gate import audience
from cortex.memory.model import ChainFact, Fact, WrittenFact
from cortex.memory.ops.facts import anchoring, replacing
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import FactHistory, FactView, ListFacts, ReadHistory, ShowFact
from cortex.memory.ops.facts.write import ReviseFact
from cortex.memory.ops.facts.write_guard import is_database_shared
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.ops.search.later_facts import find_in_sources
from cortex.memory.versions import replacements
from cortex.memory.versions.replacements import CHAIN_MAX, PRIVATE, REPLACED_BY, REPLACES_SHARED
from cortex.settings.project_detection import USER


async def split_names(both: BothFiles, names: list[str]) -> tuple[list[str], list[str]]:
    """Split `names` into the full ids of private facts and the remaining names."""
    resolved = {name: await both.resolve_private(name) for name in names}
    return [one for one in resolved.values() if one], [name for name, one in resolved.items() if one is None]


async def read_replaceable(both: BothFiles, names: list[str], project: str, *, shared: bool) -> list[FactView]:
    """Read the facts that will be replaced by a fact in the other database. Raises if any cannot be replaced."""
    views: list[FactView] = [await _choose_target(both, shared=shared)(ShowFact(id=name)) for name in names]
    if shared and project != USER and any(old.project != project for old in views):
        # A project that was renamed on its server is still listed under the name that its clones use.
        listed = await both.shared(ListFacts(project=project, every=True, limit=1))
        project = next((fact.project for fact in listed.facts), project)
    for old in views:
        replacing.check_replaceable(old, project)
        replacing.refuse_replaced(old, old.replaced_by)
    return list({old.id: old for old in views}.values())


async def select_others(both: BothFiles, olds: list[FactView]) -> list[str]:
    """Return the ids of the shared facts that brief other people, which a private fact must not end for them."""
    if not olds or (both.shared_ctx is not None and not await is_database_shared(both.shared_ctx)):
        return []
    personal = [old for old in olds if audience.is_personal(old)]
    own: set[str] = set()
    if personal:
        from cortex.memory.ops.search.learned import select_briefed  # few stores replace a preference on the server

        own = await select_briefed(both.shared, personal[0].project, [old.id for old in personal])
    return [old.id for old in olds if old.id not in own]


async def refuse_taken(both: BothFiles, names: list[str], *, new_id: str | None, content: str | None) -> None:
    """Raise Conflict if a named fact was already replaced by a different fact in the other database."""
    for name in names:
        old = await _find_fact(both, name)
        later = await _read_later_across(both, old) if old and not old.replaced_by else []
        if old and later and later[0].id != new_id:
            successor = await _find_fact(both, later[0].id)
            if successor is None or successor.content != content:
                replacing.refuse_replaced(old, later)


async def end_in_other_file[W: WrittenFact](
    both: BothFiles, new: W, olds: list[FactView], *, since: str, is_private: bool
) -> W:
    """End the facts in `olds` and pass their pins to `new`. `is_private` says whether `new` is private."""
    own = _choose_target(both, shared=not is_private)
    other = _choose_target(both, shared=is_private)
    ended = list(new.replaced)
    is_pinned = new.pinned
    notes: list[str] = []
    try:
        replacing.check_successor(new)
        known = replacements.read_shared_predecessors(new)
        if is_private and (added := [old.id for old in olds if old.id not in known]):
            meta = {**(new.meta or {}), REPLACES_SHARED: [*added, *known]}
            await own(ReviseFact(id=new.id, meta=meta, allow_secret=True))
        for old in olds:
            if old.pinned and replacements.read_link(old) is None:
                is_pinned = (await own(PinFact(id=new.id))).pinned
            end = replacing.choose_end(old, since, both.ctx.now())
            meta = {**(old.meta or {}), REPLACED_BY: PRIVATE if is_private else new.id}
            request = ReviseFact(
                id=old.id, valid_until=Deadline(end), meta=meta, if_revision=old.revision, allow_secret=True
            )
            revised = await other(request)
            ended.append(replacements.to_chain_fact(revised))
            notes += revised.notes
    except CortexError as error:
        left = ", ".join(shorten_id(old.id) for old in olds if all(old.id != one.id for one in ended))
        error.message = f"fact {shorten_id(new.id)} is stored, but {left} could not be ended: {error.message}"
        error.hint = "repeat the request to end it"
        raise
    return structs.replace(new, replaced=ended, pinned=is_pinned, notes=[*new.notes, *notes])


async def revise(both: BothFiles, request: ReviseFact) -> WrittenFact:
    is_private = await both.resolve_private(request.id) is not None
    if both.is_remote and not is_private and len(request.id) >= replacements.ENDING_DIGITS:
        # The new text of a forgotten private fact, such as a resumed session's episode, must not reach the server.
        is_private = await both.find_private(request.id, forgotten=True) is not None
    run = _choose_target(both, shared=not is_private)
    private, shared = await split_names(both, request.replaces)
    near, far = (private, shared) if is_private else (shared, private)
    if not request.replaces:
        return await run(request)
    before: FactView = await run(ShowFact(id=request.id))
    await refuse_taken(both, request.replaces, new_id=before.id, content=None)
    if not far:
        return await run(request)
    if not request.clear:
        replacing.check_successor(before)
    olds = await read_replaceable(both, far, before.project, shared=is_private)
    if is_private and (spared := await select_others(both, olds)):
        raise Conflict(
            f"cannot replace the shared fact {shorten_id(spared[0])} with a private one: others would get neither",
            f"first run `cortex private share {shorten_id(before.id)}`, or retract the shared fact",
        )
    rest = structs.replace(request, replaces=near)
    if not (near or rest.changes() or rest.clear or rest.confirm or rest.at is not None):
        rest = structs.replace(rest, confidence=before.confidence)  # a no-op change that still checks `if_revision`
    new = await run(rest)
    new = structs.replace(new, notes=[*new.notes, *anchoring.describe_left_behind(new, olds)])
    return await end_in_other_file(both, new, olds, since=new.valid_from, is_private=is_private)


async def show(both: BothFiles, request: ShowFact | ReadHistory) -> FactView | FactHistory:
    # A review item has this many digits of an id. Asking a server whether they are ambiguous would reveal them.
    is_distinct = both.is_remote and len(request.id) >= replacements.ENDING_DIGITS
    find = partial(both.find_private, forgotten=True) if is_distinct else both.resolve_private
    result: FactView | FactHistory = await _choose_target(both, shared=not await find(request.id))(request)
    fact = result if isinstance(result, FactView) else result.revisions[-1]
    known_at = request.known_at if isinstance(request, ShowFact) else None
    if isinstance(result, FactView) and both.shared_ctx is not None:  # links cannot point to a server
        result = structs.replace(result, later=await find_in_sources(both.shared_ctx, result, known_at))
    if known_at is not None:
        return result
    earlier, later = list(result.replaced), list(result.replaced_by)
    seen = {fact.id, *(ancestor.id for ancestor in (*earlier, *later))}

    def is_new(ancestor: ChainFact) -> bool:
        return ancestor.id not in seen and not seen.add(ancestor.id)  # type: ignore[func-returns-value]

    last = await _find_fact(both, later[-1].id) if later else fact
    while last and len(later) < CHAIN_MAX and (more := list(filter(is_new, await _read_later_across(both, last)))):
        later += more
        last = await _find_fact(both, later[-1].id)
    earlier += filter(is_new, await _read_earlier_across(both, fact))
    for ancestor in earlier:  # The loop extends the list that it iterates over.
        if len(earlier) < CHAIN_MAX and (older := await _find_fact(both, ancestor.id)):
            earlier += filter(is_new, await _read_earlier_across(both, older))
    return structs.replace(result, replaced=earlier[:CHAIN_MAX], replaced_by=later[:CHAIN_MAX])


def _choose_target(both: BothFiles, *, shared: bool) -> Run:
    return both.shared if shared else both.private


async def _find_fact(both: BothFiles, fact_id: str) -> FactView | None:
    """Find a fact in either database. Return None if it was forgotten or its server is down."""
    with suppress(NotFound, Unauthenticated, Unavailable, Invalid, Conflict):
        run = _choose_target(both, shared=not await both.find_private(fact_id, forgotten=both.is_remote))
        return await run(ShowFact(id=fact_id))
    return None


async def _find_linked_fact(both: BothFiles, fact_id: str) -> FactView | None:
    """Find the fact that a link points to. An import changes ids but keeps their suffixes, so try the suffix too."""
    return await _find_fact(both, fact_id) or await _find_fact(both, fact_id[-replacements.ENDING_DIGITS :])


async def _read_later_across(both: BothFiles, fact: Fact) -> list[ChainFact]:
    link = replacements.read_link(fact)
    if link == PRIVATE:
        link = await both.ctx.database.read(lambda tx: replacements.find_private_successor(tx, fact.id))
    newer = None if link is None else await _find_linked_fact(both, link)
    return [] if newer is None else [replacements.to_chain_fact(newer), *newer.replaced_by]


async def _read_earlier_across(both: BothFiles, fact: Fact) -> list[ChainFact]:
    if await both.find_private(fact.id):
        shown = [await _find_linked_fact(both, one) for one in replacements.read_shared_predecessors(fact)]
        olds = [old for old in shown if old and replacements.read_link(old) == PRIVATE]
    else:
        named = await both.ctx.database.read(lambda tx: replacements.list_possible_predecessors(tx, fact))
        olds = [old for one in named if (old := await _find_fact(both, one.id))]
    return [one for old in olds for one in (replacements.to_chain_fact(old), *old.replaced)]
