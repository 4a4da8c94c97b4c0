"""Replacements whose older and newer facts are in different files.

Two files cannot share a transaction. So everything is checked first, then the newer fact is written, then the others
are ended. The same request completes an interrupted one. The shared file never gets a private fact's id.
"""

from contextlib import suppress
from typing import Any, TypeVar

from msgspec import structs

from cortex.base.ids import short
from cortex.base.request_base import Deadline
from cortex.errors import Conflict, CortexError, Invalid, NotFound, Unavailable
from cortex.memory import replacements
from cortex.memory.model import ChainFact, Fact, WrittenFact
from cortex.memory.replacements import CHAIN_MAX, PRIVATE, REPLACED_BY, REPLACES_SHARED
from cortex.ops.facts import replacing
from cortex.ops.facts.pin import PinFact
from cortex.ops.facts.read import FactHistory, FactView, ReadHistory, ShowFact
from cortex.ops.facts.write import ReviseFact
from cortex.ops.private.files import BothFiles, Run
from cortex.ops.search.later_facts import find_in_both_files

W = TypeVar("W", bound=WrittenFact)


async def split_names(both: BothFiles, names: list[str]) -> tuple[list[str], list[str]]:
    """The ids of the private facts among `names`, and the other names."""
    found = {name: await both.resolve_private(name) for name in names}
    return [one for one in found.values() if one], [name for name, one in found.items() if one is None]


async def read_replaceable(both: BothFiles, names: list[str], project: str, *, shared: bool) -> list[FactView]:
    """The facts of one file that a fact of the other is to replace. Raises if one of them cannot be replaced."""
    views: list[FactView] = [await _choose(both, shared=shared)(ShowFact(id=name)) for name in names]
    for old in views:
        replacing.check_replaceable(old, project)
        replacing.refuse_replaced(old, old.replaced_by)
    return list({old.id: old for old in views}.values())


async def refuse_taken(both: BothFiles, names: list[str], *, new_id: str | None, content: str | None) -> None:
    """Raise Conflict if one of the named facts has a successor in the other file that is not the new fact."""
    for name in names:
        old = await _show(both, name)
        later = await _read_later_across(both, old) if old and not old.replaced_by else []
        if old and later and later[0].id != new_id:
            successor = await _show(both, later[0].id)
            if successor is None or successor.content != content:
                replacing.refuse_replaced(old, later)


async def end_in_other_file(both: BothFiles, new: W, olds: list[FactView], *, since: str, is_private: bool) -> W:
    """End `olds`, and pass on their pins. `is_private` says where `new` is."""
    own, other = _choose(both, shared=not is_private), _choose(both, shared=is_private)
    ended, is_pinned = list(new.replaced), new.pinned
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
            ended.append(replacements.to_chain_fact(await other(request)))
    except CortexError as error:
        left = ", ".join(short(old.id) for old in olds if all(old.id != one.id for one in ended))
        error.message = f"fact {short(new.id)} is stored, but {left} could not be ended: {error.message}"
        error.hint = "repeat the request to end it"
        raise
    notes = ["The shared fact ends for everybody; the new one is private."] if is_private and olds else []
    return structs.replace(new, replaced=ended, pinned=is_pinned, notes=[*new.notes, *notes])


async def revise(both: BothFiles, request: ReviseFact) -> Any:
    """Revise a fact in its file. The facts that it replaces may be in either."""
    is_private = await both.resolve_private(request.id) is not None
    run = _choose(both, shared=not is_private)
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
    rest = structs.replace(request, replaces=near)
    if not (near or rest.changes() or rest.clear or rest.confirm or rest.at is not None):
        rest = structs.replace(rest, confidence=before.confidence)  # changes nothing, and checks `if_revision`
    new = await run(rest)
    return await end_in_other_file(both, new, olds, since=new.valid_from, is_private=is_private)


async def show(both: BothFiles, request: ShowFact | ReadHistory) -> Any:
    """Show a fact or its history, with the parts of its chain that are in the other file."""
    found: FactView | FactHistory = await _choose(both, shared=not await both.resolve_private(request.id))(request)
    fact = found if isinstance(found, FactView) else found.revisions[-1]
    known_at = getattr(request, "known_at", None)
    if isinstance(found, FactView) and (linked := await find_in_both_files(both.ctx, found, known_at)) is not None:
        found = structs.replace(found, later=linked)
    if known_at is not None:
        return found
    earlier, later = list(found.replaced), list(found.replaced_by)
    seen = {fact.id, *(one.id for one in (*earlier, *later))}

    def is_new(one: ChainFact) -> bool:
        return one.id not in seen and not seen.add(one.id)  # type: ignore[func-returns-value]

    last = await _show(both, later[-1].id) if later else fact
    while last and len(later) < CHAIN_MAX and (more := list(filter(is_new, await _read_later_across(both, last)))):
        later += more
        last = await _show(both, later[-1].id)
    earlier += filter(is_new, await _read_earlier_across(both, fact))
    for one in earlier:  # grows while it is read
        if len(earlier) < CHAIN_MAX and (older := await _show(both, one.id)):
            earlier += filter(is_new, await _read_earlier_across(both, older))
    return structs.replace(found, replaced=earlier[:CHAIN_MAX], replaced_by=later[:CHAIN_MAX])


def _choose(both: BothFiles, *, shared: bool) -> Run:
    return both.shared if shared else both.private


async def _show(both: BothFiles, fact_id: str) -> FactView | None:
    """A fact of either file; None if it was forgotten or its node is away."""
    with suppress(NotFound, Unavailable, Invalid, Conflict):
        run = _choose(both, shared=not await both.find_private(fact_id))
        view: FactView = await run(ShowFact(id=fact_id))
        return view
    return None


async def _show_linked(both: BothFiles, fact_id: str) -> FactView | None:
    """As `_show`. After an import, only the ending of the id in a link still holds."""
    return await _show(both, fact_id) or await _show(both, fact_id[-replacements.ENDING_DIGITS :])


async def _read_later_across(both: BothFiles, fact: Fact) -> list[ChainFact]:
    """The successor of a fact in the other file, and its own successors there."""
    link = replacements.read_link(fact)
    if link == PRIVATE:
        link = await both.ctx.database.read(lambda tx: replacements.find_private_successor(tx, fact.id))
    newer = None if link is None else await _show_linked(both, link)
    return [] if newer is None else [replacements.to_chain_fact(newer), *newer.replaced_by]


async def _read_earlier_across(both: BothFiles, fact: Fact) -> list[ChainFact]:
    """The facts of the other file that this one replaced, and those that they replaced there."""
    if await both.find_private(fact.id):
        shown = [await _show_linked(both, one) for one in replacements.read_shared_predecessors(fact)]
        olds = [old for old in shown if old and replacements.read_link(old) == PRIVATE]
    else:
        named = await both.ctx.database.read(lambda tx: replacements.list_naming(tx, fact))
        olds = [old for one in named if (old := await _show(both, one.id))]
    return [one for old in olds for one in (replacements.to_chain_fact(old), *old.replaced)]
