"""Erasures and bulk retractions across the shared and the private database. A statement's history can span both."""

import asyncio
import hashlib
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import Any, ClassVar

from msgspec import structs

from cortex.base.request_base import Run
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, CortexError, NotFound
from cortex.ledger.chain import LogAppender
from cortex.memory import captured, forgotten_lines, histories, import_marks, moves
from cortex.memory.changes import bulk_erase
from cortex.memory.erasure_plan import ForgottenText
from cortex.memory.import_marks import FilePart
from cortex.memory.model import Fact, ForgetReceipt
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.facts import erase, erase_files, erasure_notes
from cortex.ops.facts.read import ReadHistory, ShowFact
from cortex.ops.facts.selection import PREVIEW_FACTS, FactSelector
from cortex.ops.facts.write import ForgetFact
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.ops.private.files import BothFiles
from cortex.settings.project_detection import USER

_PROJECT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
_LISTS = ("erased", "kept", "copies", "files", "confirmed", "unconfirmed")


class ShareForgotten(Command[None], frozen=True, kw_only=True, tag="share_forgotten"):
    """The command that records in the private database that a shared statement was forgotten."""

    order: ClassVar[Order] = "local"

    shared_id: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for private_id in histories.list_private_ids(tx, self.shared_id):
            if project := query_value(tx, _PROJECT, (private_id,)):
                histories.record_share_forgotten(tx, log, private_id, str(project))


async def forget(both: BothFiles, request: ForgetFact) -> Any:
    """Erase a statement. If it was shared, or reached the hub before it became private, erase it in both databases."""
    fact_id = await both.resolve_private(request.id)
    receipt = await (_erase_shared(both, request, [request.id]) if fact_id is None else both.private(request))
    receipts = [receipt]
    if fact_id is not None and not both.is_remote:
        for erased_id in receipt.erased:
            with suppress(NotFound):
                receipts.append(await both.shared(ForgetFact(id=erased_id)))
    linked = await _forget_linked(both, {receipt.id, *receipt.erased}, by_id=True)
    return _merge_results(receipt, [*receipts, *linked], [one.id for one in linked])


async def _erase_shared(both: BothFiles, request: Any, names: list[str]) -> Any:
    if both.is_remote:
        return await erase_on_server(both.ctx, both.shared, request, names)
    return await both.shared(request)


async def list_imported(ask: Run, request: Any) -> list[str]:
    """Return the ids that a request is about to erase on a server, if any of them is from a file."""
    if isinstance(request, ForgetFact):
        fact = (await ask(ReadHistory(id=request.id))).revisions[0]
        return [fact.id] if describe_part(fact).list_files() else []
    if not request.yes:
        return []
    preview = await ask(structs.replace(request, yes=False, if_digest=None))
    return list(preview.erased) if preview.files else []


def describe_part(fact: Fact) -> FilePart:
    return FilePart(fact.content, fact.key, fact.source, fields.as_stored(fact)["meta"], fact.thread, fact.seq)


async def erase_on_server(ctx: Context, ask: Run, request: Any, names: list[str]) -> Any:
    """Run an erasure on a server. It cannot reach this machine's files or private database, so see to those here."""
    revisions: list[Fact] = []
    for name in names:
        with suppress(NotFound):  # the erasure reports it
            history = await ask(ReadHistory(id=name))
            revisions += history.revisions
            for version in history.versions if isinstance(request, ForgetFact) else ():
                revisions += (await ask(ReadHistory(id=version.id))).revisions
    result = await ask(request)
    parts = [(one.id, describe_part(one)) for one in revisions]
    text = ForgottenText(part for _, part in parts)

    def mark(tx: Tx) -> None:
        ctx.node_key.read_seed("")  # a new private database has not created its key yet
        secret = import_marks.derive_secret(ctx.node_key)
        for fact_id, part in parts:
            if secret and (part.source or part.thread or part.list_files()):
                forgotten_lines.store_marks(tx, secret, fact_id, [part])

    await ctx.database.write(mark)
    left = await asyncio.to_thread(erase_files.clean_files, ctx.settings, text, {one.project for one in revisions})
    return erasure_notes.add_copies(
        result, await ctx.database.read(lambda tx: text.find_facts(tx, ctx.reach, ())), left
    )


async def _confirm(both: BothFiles, run: Run, request: Any, preview: Any) -> Any:
    confirmed = structs.replace(request, yes=True, if_digest=preview.digest)
    if run is not both.shared or not hasattr(preview, "erased"):
        return await run(confirmed)
    # Reading a server's facts takes a request each, so a large selection is read only if its text may be here.
    if preview.files or preview.facts <= PREVIEW_FACTS or erase_files.has_queued_text(both.ctx.settings):
        # An older server names only the newest facts.
        return await _erase_shared(both, confirmed, preview.erased or [fact.id for fact in preview.newest])
    return await run(confirmed)


def _find_linked(tx: Tx, fact_ids: Collection[str]) -> tuple[list[str], list[str]]:
    """Return the shared facts, and the private facts with a text, that a share puts in one history with these."""
    starts = [*fact_ids, *(one for fact_id in fact_ids for one in histories.list_private_ids(tx, fact_id))]
    private = histories.collect_ids(tx, starts)
    shared = {shared_id for one in private if (shared_id := histories.find_shared_id(tx, one))}
    others = [one for one in private if one not in fact_ids]
    return sorted(shared), [
        one for one in others if query_value(tx, "SELECT 1 FROM revision WHERE fact_id = ?", (one,))
    ]


async def _find_moved(both: BothFiles, erased: Collection[str], *, onward: bool) -> list[str]:
    """Return the other sides of moves in the shared database. One in the project `user` may be private by now."""

    def read(tx: Tx) -> list[str]:
        if onward:
            return moves.collect_ids(tx, erased, onward=True)
        spared = set(histories.collect_ids(tx, [one for one in erased if moves.was_moved(tx, one)]))
        return moves.collect_ids(tx, set(erased) - spared, onward=False)

    if both.shared_ctx is None:
        return []
    return [one for one in await both.shared_ctx.database.read(read) if one not in erased]


async def _forget_linked(both: BothFiles, erased: Collection[str], *, by_id: bool) -> list[ForgetReceipt]:
    """Erase the versions on the other side of a share. The link is closed last, so that a retry can follow it."""
    ctx = both.ctx
    shared, private = await ctx.database.read(partial(_find_linked, fact_ids=erased))
    moved = await _find_moved(both, erased, onward=by_id)
    shared_left = [one for one in shared if one not in erased]
    receipts = []
    for run, fact_ids in ((both.private, [*private, *moved]), (both.shared, [*shared_left, *moved])):
        for fact_id in fact_ids:
            with suppress(NotFound):  # it was erased with another version
                receipts.append(await run(ForgetFact(id=fact_id)))
    for shared_id in shared:
        await ctx.journal.commit(ShareForgotten(actor=ctx.caller.actor, at=ctx.now(), shared_id=shared_id))
    return receipts


async def check_shares(ctx: Context, ask: Run) -> None:
    """Ask a server which shared facts were forgotten or dismissed, so that no edit or episode keeps their text."""

    def read(tx: Tx) -> set[str | None]:
        rows = tx.execute("SELECT DISTINCT fact_id FROM forgotten_part").fetchall()
        return {histories.find_shared_id(tx, str(fact_id)) for (fact_id,) in rows}

    lessons = {link.shared_id: link for link in await ctx.database.read(captured.list_shared_lessons)}
    shared_ids = list(filter(None, lessons.keys() | await ctx.database.read(read)))
    try:
        current = await _find_current(ask, shared_ids)
    except CortexError:  # Private imports work while the server is down.
        return
    dismissed = dict.fromkeys(current, False)
    for shared_id in set(shared_ids) - current:
        try:
            history = await ask(ReadHistory(id=shared_id))
            latest = [history.revisions[-1]]
            if history.versions:  # a retraction may have been undone
                latest.append((await ask(ReadHistory(id=history.versions[-1].id))).revisions[-1])
            dismissed[shared_id] = all(forgotten_lines.is_dismissed(one, ctx.now()) for one in latest)
        except NotFound as error:
            if error.reason == "forgotten":  # rather than unknown to this server or API key
                await _record_forgotten_share(ctx, shared_id, lessons.get(shared_id))
        except CortexError:
            break
    if dismissed:
        await ctx.database.write(partial(forgotten_lines.mark_dismissed_shares, dismissed=dismissed))


async def _record_forgotten_share(ctx: Context, shared_id: str, lesson: captured.SharedLesson | None) -> None:
    from cortex.ops.private import learned_quotes, lesson_quotes  # few checks find a forgotten fact

    if lesson is not None:
        await lesson_quotes.remove_private_quote(ctx, lesson)
    await ctx.journal.commit(ShareForgotten(actor=ctx.caller.actor, at=ctx.now(), shared_id=shared_id))
    await learned_quotes.remove_quotes(ctx, None)


async def _find_current(ask: Run, fact_ids: list[str]) -> set[str]:
    """Ask a server in bulk which facts are current, because reading their histories takes a request each."""
    from cortex.ops.activity.model import LOOKUPS_MAX, LookUpToldFacts, ToldRevision  # `forget` does not need it

    current: set[str] = set()
    with suppress(NotFound):  # an older server lacks this operation
        for start in range(0, len(fact_ids), LOOKUPS_MAX):
            revisions = [ToldRevision(id=fact_id) for fact_id in fact_ids[start : start + LOOKUPS_MAX]]
            result = await ask(LookUpToldFacts(revisions=revisions))
            current.update(fact.id for fact in result.facts if fact and fact.state in ("current", "revised"))
    return current


def _merge_results(main: Any, results: list[Any], linked_ids: list[str]) -> Any:
    """Give `main` the state, lists and notes of all the erasures of one request."""
    erased = {fact_id for one in results for fact_id in one.erased}
    results = [erasure_notes.drop_copies(one, erased) for one in results]
    sentences = [sentence.removesuffix(".") for one in results for sentence in one.note.split(". ") if sentence]
    if linked_ids:
        sentences.insert(0, f"This includes its shared or private versions ({erasure_notes.format_ids(linked_ids)})")
    return structs.replace(
        main,
        state="erased" if any(one.state == "erased" for one in results) else results[0].state,
        note=" ".join(f"{sentence}." for sentence in dict.fromkeys(sentences)),
        reasons_left=any(one.reasons_left for one in results),
        **{name: list(dict.fromkeys(item for one in results for item in getattr(one, name))) for name in _LISTS},
    )


async def remove_many(both: BothFiles, request: Any) -> Any:
    """Preview, retract or erase a selection in both databases, with one combined digest."""
    previews = []
    for run, part in await _split_selection(both, structs.replace(request, yes=False, if_digest=None)):
        try:
            previews.append((run, part, await run(part)))
        except NotFound:
            if not hasattr(request, "name"):  # A project may exist in only one database.
                raise
    if not previews:
        raise NotFound(f"unknown project {request.name!r}", "`cortex projects` lists them")
    digest = hashlib.sha256("".join(preview.digest for _, _, preview in previews).encode()).hexdigest()
    if request.if_digest not in (None, digest):
        raise Conflict("the facts have changed since the preview; nothing was done", "run the preview again")
    # Skip the shared part if it is empty, because a device's API key may not be allowed to confirm a bulk removal.
    previews = [one for one in previews if one[2].facts] or previews[-1:]
    if request.yes and not both.is_remote and "Retract" not in type(request).__name__:
        await _forget_shared_copies(both, request)
    results = [await _confirm(both, run, part, preview) if request.yes else preview for run, part, preview in previews]
    newest = sorted((fact for one in results for fact in one.newest), key=lambda fact: fact.recorded_at, reverse=True)
    count = sum(one.facts for one in results)
    main = structs.replace(results[0], facts=count, digest=digest, newest=newest[:PREVIEW_FACTS])
    if "Retract" in type(request).__name__:
        return main
    erased = {fact_id for one in results for fact_id in one.erased}
    if not request.yes:
        shared, private = await both.ctx.database.read(partial(_find_linked, fact_ids=erased))
        return _merge_results(main, results, [one for one in (*shared, *private) if one not in erased])
    linked = await _forget_linked(both, erased, by_id=_names_statements(request))
    return _merge_results(main, [*results, *linked], [one.id for one in linked])


async def _forget_shared_copies(both: BothFiles, request: Any) -> None:
    """Erase the hub's copies of the selected `user` facts, without touching other people's facts.

    A selection by id or of all projects already includes those copies in its shared part.
    """
    if getattr(request, "ids", None) or not _is_only_private(both, request):
        return
    # The requests that erase a project or a tag have only some of a selector's fields.
    values = {name: getattr(request, name) for name in FactSelector.__struct_fields__ if hasattr(request, name)}
    selector = FactSelector(**values)
    filters = selector.to_filters(both.ctx, (USER,))
    selected = await both.ctx.database.read(
        lambda tx: bulk_erase.select_facts(tx, filters, source=selector.source, containing=selector.containing)
    )
    for fact_id in selected:
        with suppress(NotFound):
            copy = await both.shared(ShowFact(id=fact_id))
            if not _names_statements(request) and await _find_moved(both, [copy.id], onward=True):
                assert both.shared_ctx is not None, "moves are found only in a local database"
                await erase.erase_fact(both.shared_ctx, copy.id, follows_moves=False)
            else:
                await both.shared(ForgetFact(id=copy.id))


def _names_statements(request: Any) -> bool:
    return bool(getattr(request, "ids", None) or getattr(request, "containing", None))


def _is_only_private(both: BothFiles, request: Any) -> bool:
    return both.is_private_project(request.name) if hasattr(request, "name") else both.is_only_private(request)


async def _split_selection(both: BothFiles, request: Any) -> list[tuple[Run, Any]]:
    """Split a selection by database. The shared part comes first, so nothing changes if it is refused."""
    if names := getattr(request, "ids", None):
        resolved = {name: await both.resolve_private(name) for name in names}
        private = [fact_id for fact_id in resolved.values() if fact_id is not None]
        shared = [name for name, fact_id in resolved.items() if fact_id is None]
        for fact_id in () if both.is_remote or "Retract" in type(request).__name__ else private:
            with suppress(NotFound):
                shared.append((await both.shared(ShowFact(id=fact_id))).id)
        parts = ((both.shared, shared), (both.private, private))
        return [(run, structs.replace(request, ids=ids)) for run, ids in parts if ids]
    if _is_only_private(both, request):
        return [(both.private, request)]
    return [(both.shared, request), (both.private, request)]
